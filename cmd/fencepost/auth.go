package main

import (
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/stream"
	"fencepost/httpapi/access"
)

func newAuthCommand(env *environment) *cobra.Command {
	var path string
	c := newGroupCommand("auth", "Manage who may use the cluster", newAuthAddCommand(env, &path), newAuthListCommand(env, &path), newAuthRemoveCommand(env, &path), newAuthCanCommand(env, &path))
	c.Long = `Manage who may use the cluster.

The file has the programs and people that may use the cluster (principals), the hashes
of their tokens, and their permissions. Every node needs the same file, and reads it
again when it changes:

  fencepost auth add payroll --acquire payroll --write salary/ --read salary/
  fencepost auth add ops --admin --read ''
  fencepost server --auth-file auth.yaml ...

Permissions are for all names that begin with what you give, and '' is all names. What
is not allowed is refused. An admin manages members and backups. A fencing token works
only for the principal that has acquired the lease.

The file also has a secret by which nodes recognize each other. Keep it private.
Changes keep its owner, group, mode and comments, so you can make them as root.`
	for _, sub := range c.Commands() {
		sub.Flags().StringVar(&path, "auth-file", "auth.yaml", "the file with principals and permissions")
		sub.PreRunE = func(*cobra.Command, []string) error {
			if path == stream.Stdio || path == "" {
				return exit.UsageError(errors.New("--auth-file must name a file, not a stream; a file named - is ./-"))
			}
			return nil
		}
	}
	return c
}

func (e *environment) warnAbout(p *access.Policy) {
	for _, w := range p.Warnings() {
		e.warn("%v", w)
	}
}

func newAuthAddCommand(env *environment, path *string) *cobra.Command {
	one := &access.Principal{}
	c := &cobra.Command{
		Use: "add NAME", Short: "Add a principal, and print its token", Args: arguments(1, "NAME"),
		Long: `Add a principal, and print its token. The token is shown only once: the file has its
hash. Adding a principal that exists replaces its token and permissions.

With --certificate it needs no token, but a client certificate with that common name.`,
		RunE: func(_ *cobra.Command, args []string) error {
			token := ""
			if one.Certificate == "" {
				token = "fp_" + rand.Text()
				one.TokenHash = access.Hash(token)
			}
			err := access.Edit(*path, func(p *access.Policy) error { p.Principals[args[0]] = one; return nil })
			if err != nil {
				return err
			}
			env.warnAbout(&access.Policy{Principals: map[string]*access.Principal{args[0]: one}})
			if env.output == outputJSON {
				return env.printJSON(map[string]string{"name": args[0], "token": token})
			}
			fmt.Fprintf(env.stderr, "Added %s to %s.\n", args[0], *path)
			if token == "" {
				return nil
			}
			if _, err := fmt.Fprintln(env.stdout, token); err != nil {
				return fmt.Errorf("print the token: %w; repeat the command to get a new one", err)
			}
			return nil
		},
	}
	f := c.Flags()
	f.StringArrayVar(&one.Read, "read", nil, "may read leases and keys that begin with this; you can repeat the flag, as the next three")
	f.StringArrayVar(&one.Acquire, "acquire", nil, "may acquire leases that begin with this")
	f.StringArrayVar(&one.Write, "write", nil, "may write keys that begin with this")
	f.StringArrayVar(&one.Watch, "watch", nil, "may watch events of leases and keys that begin with this")
	f.BoolVar(&one.Admin, "admin", false, "may change the members of the cluster, and save and restore backups")
	f.StringVar(&one.Certificate, "certificate", "", "common name of the client certificate that it uses in place of a token")
	return c
}

func newAuthListCommand(env *environment, path *string) *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List principals and their permissions", Args: arguments(0),
		RunE: func(*cobra.Command, []string) error {
			p, err := access.Load(*path)
			if err != nil {
				return err
			}
			env.warnAbout(p)
			documents := []map[string]any{}                                       // without the token hashes
			list := func(s []string) []string { return append([]string{}, s...) } // never null
			rows := [][]string{{"NAME", "WITH", "READ", "ACQUIRE", "WRITE", "WATCH", "ADMIN"}}
			for _, name := range slices.Sorted(maps.Keys(p.Principals)) {
				one := p.Principals[name]
				documents = append(documents, map[string]any{
					"name": name, "certificate": one.Certificate, "admin": one.Admin,
					"read": list(one.Read), "acquire": list(one.Acquire), "write": list(one.Write), "watch": list(one.Watch),
				})
				with, admin := "token", "-"
				if one.Certificate != "" {
					with = "certificate " + one.Certificate
				}
				if one.Admin {
					admin = "yes"
				}
				rows = append(rows, []string{name, with, prefixes(one.Read), prefixes(one.Acquire), prefixes(one.Write), prefixes(one.Watch), admin})
			}
			return env.table(map[string]any{"principals": documents}, rows...)
		},
	}
}

func prefixes(list []string) string {
	if len(list) == 0 {
		return "-"
	}
	return strings.Join(list, "* ") + "*"
}

func newAuthRemoveCommand(env *environment, path *string) *cobra.Command {
	return &cobra.Command{
		Use: "remove NAME", Short: "Remove a principal", Args: arguments(1, "NAME"),
		RunE: func(_ *cobra.Command, args []string) error {
			err := access.Edit(*path, func(p *access.Policy) error {
				if p.Principals[args[0]] == nil {
					return fmt.Errorf("%s has no principal %q", *path, args[0])
				}
				delete(p.Principals, args[0])
				return nil
			})
			if err != nil {
				return err
			}
			return env.printf(map[string]any{"name": args[0], "removed": true}, "removed %s\n", args[0])
		},
	}
}

func newAuthCanCommand(env *environment, path *string) *cobra.Command {
	return &cobra.Command{
		Use: "can NAME ACTION [PREFIX]", Short: "Say whether a principal may do something", Args: arguments(2, "NAME", "ACTION", "PREFIX"),
		Long: `Say whether a principal may do something: exit code 0 if it may, and 1 if not.

  fencepost auth can payroll write salary/2026

The actions are read, acquire, write, watch and admin.`,
		RunE: func(_ *cobra.Command, args []string) error {
			p, err := access.Load(*path)
			if err != nil {
				return err
			}
			env.warnAbout(p)
			action, prefix := access.Action(args[1]), strings.Join(args[2:], "")
			if !slices.Contains(access.Actions(), action) {
				return exit.UsageError(fmt.Errorf("%q is none of %v", args[1], access.Actions()))
			}
			allowed := p.Allows(args[0], action, prefix)
			if p.Principals[args[0]] == nil {
				return fmt.Errorf("%s has no principal %q", *path, args[0])
			}
			if allowed || env.output == outputJSON {
				err = env.printf(map[string]bool{"allowed": allowed}, "yes\n")
			}
			if !allowed {
				return errors.New("no")
			}
			return err
		},
	}
}
