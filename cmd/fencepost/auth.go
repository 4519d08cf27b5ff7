package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"fencepost/client"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/options"
	"fencepost/cmd/fencepost/internal/permissions"
	"fencepost/cmd/fencepost/internal/stream"
	"fencepost/httpapi/access"
	"fencepost/internal/yamlindent"
)

// This file defines the subcommands of 'fencepost auth', which show and edit the permissions file. In memory, that
// file is an access.Policy: the principals, and the node secret, by which nodes recognize each other. A policy's
// Digest is a short hash that shows whether two nodes have the same file. Only 'auth wait' contacts the cluster.
//
// "Token" here always means an auth token. The constructors take a pointer to the value of --auth-file, because the
// flag is parsed only after they have run.

func newAuthCommand(env *environment) *cobra.Command {
	var path string
	c := newGroupCommand("auth", "Manage who may use the cluster", newAuthAddCommand(env, &path), newAuthListCommand(env, &path), newAuthRemoveCommand(env, &path), newAuthCanCommand(env, &path),
		newAuthGrantCommand(env, &path), newAuthRevokeCommand(env, &path), newAuthRotateCommand(env, &path), newAuthRotateSecretCommand(env, &path), newAuthWaitCommand(env, &path))
	c.Long = `Manage who may use the cluster.

The file has the programs and people that may use the cluster (principals), the hashes
of their auth tokens, and their permissions. Every node needs the same file, and reads it
again when it changes:

  fencepost auth add mailer --acquire mail --write mail/ --read mail/
  fencepost auth add oncall --admin --read ''
  fencepost server --auth-file auth.yaml ...

Permissions are for all names that begin with what you give, and '' is all names. What
is not allowed is refused. An admin manages members and backups, and can also end anybody's
lease and delete any keys. A fencing token works only for the principal that has acquired
the lease. The file's format is in docs/reference/permissions.md.

The file also has a secret by which nodes recognize each other. Keep it private.
Changes keep its owner, group, mode and comments, so you can make them as root.`
	for _, sub := range c.Commands() {
		sub.Flags().StringVar(&path, "auth-file", "auth.yaml", "the file with principals and permissions")
		options.Declare(sub.Flags(), "auth-file", options.File, options.SafetyCheck, options.HandlesEmpty)
		sub.PreRunE = func(cmd *cobra.Command, _ []string) error {
			// The file is saved in place, so it can't be stdin ("-").
			if path == stream.Stdio || path == "" {
				return exit.UsageError(errors.New("--auth-file must name a file, not a stream; a file named - is ./-"))
			}
			if cmd.Name() != "list" && cmd.Name() != "can" { // list and can print all of the file's warnings themselves
				env.warnOfInvisibleCharacters(path)
			}
			return nil
		}
	}
	notOnWindows(c, "lock the file and keep it private")
	return options.DeclareCommand(c, options.Local)
}

// warnAboutPolicy prints a warning for each thing in p that is valid, but probably a mistake.
func (e *environment) warnAboutPolicy(p *access.Policy) {
	for _, w := range p.Warnings() {
		e.warn("%v", w)
	}
}

// warnOfInvisibleCharacters checks a permissions file. Call it before editing the file: invisible characters can make
// the YAML mean something other than what an editor shows, and the edit would save that meaning.
// It ignores a file that can't be read, since the subcommand reports that error later.
func (e *environment) warnOfInvisibleCharacters(path string) {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() { // a pipe can't be read twice
		return
	}
	text, _ := os.ReadFile(path)
	for _, w := range yamlindent.Warnings(text) {
		e.warn("%s: %v", path, w)
	}
}

// editExisting loads the permissions file, applies change, and saves the file, as access.Edit does. But it fails if
// the file does not exist, whereas access.Edit would create it. It returns the policy as it was saved.
func editExisting(path string, change func(*access.Policy) error) (saved *access.Policy, err error) {
	if _, err := os.Stat(path); err != nil {
		return nil, fmt.Errorf("open the permissions: %w", err)
	}
	err = access.Edit(path, func(p *access.Policy) error { saved = p; return change(p) })
	return saved, err
}

// editPrincipal applies change to an existing principal, saves the file, and returns the changed principal.
func editPrincipal(path, name string, change func(*access.Principal) error) (principal *access.Principal, err error) {
	_, err = editExisting(path, func(p *access.Policy) error {
		if principal = p.Principals[name]; principal == nil {
			return fmt.Errorf("%s has no principal %q", path, name)
		}
		return change(principal)
	})
	return principal, err
}

// addPermissionFlags adds a flag for each kind of permission. The flags store their values in p.
func addPermissionFlags(c *cobra.Command, p *access.Principal) {
	f := c.Flags()
	f.StringArrayVar(&p.Read, "read", nil, "may read leases and keys that begin with this; you can repeat the flag, as the next three")
	f.StringArrayVar(&p.Acquire, "acquire", nil, "may acquire leases that begin with this")
	f.StringArrayVar(&p.Write, "write", nil, "may write keys that begin with this")
	f.StringArrayVar(&p.Watch, "watch", nil, "may watch events of leases and keys that begin with this")
	f.BoolVar(&p.Admin, "admin", false, "may change the members and the leader, save and restore backups, unblock names, end anybody's lease or wait, delete any keys by prefix, and force the move of a key that it may write")
	f.BoolVar(&p.Backup, "backup", false, "may save backups, which have all keys, but not restore them")
}

// printToken prints a new auth token alone on stdout, and summary on stderr. With -o json it prints document instead.
// token is empty for a principal that uses a certificate. If printing fails, the auth token is lost, because the file
// has only its hash. The error then includes ifLost, which says how to get another.
func (e *environment) printToken(token, summary, ifLost string, document any) (err error) {
	if e.output == outputJSON {
		err = e.printJSON(document)
	} else {
		fmt.Fprintln(e.stderr, summary)
		if token != "" {
			_, err = fmt.Fprintln(e.stdout, token)
		}
	}
	if err != nil {
		return fmt.Errorf("print the token: %w; %s to get a new one", err, ifLost)
	}
	return nil
}

const expiresNotInFuture = "--expires must be in the future; for a token that never expires, leave it out"

func newAuthAddCommand(env *environment, path *string) *cobra.Command {
	principal := &access.Principal{}
	var expires permissions.Deadline // --expires; its Time is zero if the flag was not given
	var replace bool
	c := &cobra.Command{
		Use: "add NAME", Short: "Add a principal, and print its auth token", Args: arguments(1, "NAME"),
		Long: `Add a principal, and print its auth token. It is shown only once: the file has its
hash. A name that exists is refused. To change that principal's permissions, use grant and
revoke. To give it a new auth token, use rotate.

With --certificate it needs no auth token, but a client certificate with that common name.`,
		RunE: func(_ *cobra.Command, args []string) error {
			name, token, replaced := args[0], "", false
			switch {
			case access.Expired(expires.Time):
				return exit.UsageError(errors.New(expiresNotInFuture))
			case principal.Certificate == "": // without --certificate, the principal gets an auth token
				token = access.NewToken()
				principal.TokenHash, principal.TokenExpires = access.Hash(token), expires.Time
			case !expires.Time.IsZero():
				return exit.UsageError(errors.New("--expires is for a token, and does not go with --certificate"))
			}
			_, statErr := os.Stat(*path)
			createsFile := statErr != nil
			err := access.Edit(*path, func(p *access.Policy) error {
				existing := p.Principals[name]
				if existing != nil && !replace {
					return principalExists(*path, name, existing)
				}
				replaced = existing != nil
				p.Principals[name] = principal
				return nil
			})
			if err != nil {
				return err
			}
			// Warn only about the new principal, by checking a policy that has no others.
			env.warnAboutPolicy(&access.Policy{Principals: map[string]*access.Principal{name: principal}})
			summary, document := fmt.Sprintf("Added %s to %s.", name, *path), map[string]any{"name": name, "token": token}
			if replaced {
				summary = fmt.Sprintf("Replaced %s in %s: its earlier credentials and permissions are gone.", name, *path)
				document["replaced"] = true
			}
			if createsFile { // the user may be in the wrong directory
				summary += fmt.Sprintf("\n%s is a new file, with a new node secret. If your cluster has one already, delete this one, and name that with --auth-file.", absolute(*path))
			}
			return env.printToken(token, summary, "repeat the command with --replace", document)
		},
	}
	addPermissionFlags(c, principal)
	c.Flags().StringVar(&principal.Certificate, "certificate", "", "common name of the client certificate that it uses in place of an auth token")
	c.Flags().Var(&expires, "expires", "when the auth token stops working: a duration such as 90d, a date, or a time in RFC 3339")
	c.Flags().BoolVar(&replace, "replace", false, "if the principal exists, discard its credentials and permissions; not from the environment")
	options.Declare(c.Flags(), "replace", options.NoVariable)
	return c
}

// principalExists returns the error with which 'auth add' refuses a name that is already in the file.
func principalExists(path, name string, existing *access.Principal) error {
	text := fmt.Sprintf("%s already has the principal %q. Its credentials and permissions are as before.\n"+
		"To give it more permissions, use 'fencepost auth grant'. To discard its credentials and permissions, add --replace.", path, name)
	// If the user repeated "auth add NAME > NAME.token", the shell has already emptied the file with the auth token.
	if existing.TokenHash != "" {
		text += "\nIf your shell has just emptied the file with its auth token, 'fencepost auth rotate' makes a new one."
	}
	return errors.New(text)
}

func newAuthGrantCommand(env *environment, path *string) *cobra.Command {
	return asPermissionCommand(env, path, &cobra.Command{
		Use: "grant NAME", Short: "Give a principal more permissions",
		Long: `Give a principal more permissions. Its auth tokens stay as they are.

  fencepost auth grant payroll --read bonus/ --write bonus/`,
	}, func(name string, principal, added *access.Principal) ([]string, error) {
		// Warn only about the added permissions, by checking a policy that has no others.
		env.warnAboutPolicy(&access.Policy{Principals: map[string]*access.Principal{name: added}})
		return permissions.Grant(name, principal, added), nil
	})
}

func newAuthRevokeCommand(env *environment, path *string) *cobra.Command {
	return asPermissionCommand(env, path, &cobra.Command{
		Use: "revoke NAME", Short: "Take permissions from a principal",
		Long: `Take permissions from a principal. Its auth tokens stay as they are.

Give each prefix as it was granted. If one was not, nothing is changed. A warning says
what another prefix still allows.

Without --acquire, a principal's waiters leave their queues at once. Its holders can't
renew, so their leases expire.`,
	}, permissions.Revoke)
}

// asPermissionCommand adds the flags and the run function that 'auth grant' and 'auth revoke' share to c, and returns
// c. change gets the principal from the file, which it modifies, and the permissions given in the flags.
func asPermissionCommand(env *environment, path *string, c *cobra.Command, change func(name string, principal, given *access.Principal) (warnings []string, err error)) *cobra.Command {
	given := &access.Principal{}
	addPermissionFlags(c, given)
	c.Args = arguments(1, "NAME")
	c.RunE = func(_ *cobra.Command, args []string) error {
		if !permissions.Any(given) {
			return exit.UsageError(errors.New("name a permission: --read, --acquire, --write, --watch, --admin or --backup"))
		}
		var warnings []string
		principal, err := editPrincipal(*path, args[0], func(principal *access.Principal) (err error) {
			warnings, err = change(args[0], principal, given)
			return err
		})
		if err != nil {
			return err
		}
		for _, w := range warnings {
			env.warn("%s", w)
		}
		return env.printf(permissions.Document(args[0], principal), "%s now has %s\n", args[0], permissions.AsFlags(principal))
	}
	return c
}

const rotateHelp = `Print a new auth token for a principal. The old one works, too, until you drop it:

  umask 077
  fencepost auth rotate payroll > new.token   # copy the file to all nodes
  fencepost auth wait                         # then give the clients the new token
  fencepost auth rotate payroll --finish      # copy the file again

In a directory of 'fencepost init', 'fencepost init push' copies the file and waits.

With --keep-old, the old token also ends by itself; --keep-old 0s ends a leaked one at
once. A rotation never extends the old token's own expiry. Permissions and leases stay.`

func newAuthRotateCommand(env *environment, path *string) *cobra.Command {
	var rotation permissions.Rotation // the values of --expires, --keep-old and --replace-new
	var finish bool
	c := &cobra.Command{
		Use: "rotate NAME", Short: "Print a new auth token, and keep the old one working", Args: arguments(1, "NAME"), Long: rotateHelp,
		RunE: func(_ *cobra.Command, args []string) error {
			name, token := args[0], ""
			if finish && rotation != (permissions.Rotation{}) {
				return exit.UsageError(errors.New("--finish makes no token, and does not go with --expires, --keep-old or --replace-new"))
			} else if access.Expired(rotation.Expires.Time) {
				return exit.UsageError(errors.New(expiresNotInFuture))
			}
			principal, err := editPrincipal(*path, name, func(principal *access.Principal) (err error) {
				if finish {
					return permissions.FinishRotation(name, principal)
				}
				token, err = rotation.Begin(name, principal)
				return err
			})
			if err != nil {
				return err
			}
			document := permissions.Document(name, principal)
			if finish {
				return env.printf(document, "dropped the old token of %s\n", name)
			}
			document["token"] = token
			ifLost := "repeat the command"
			// While the old token is kept, a plain repetition would be refused, because it would make a third token.
			if principal.OldTokenHash != "" {
				ifLost += " with --replace-new"
			}
			return env.printToken(token, permissions.RotationSummary(name, principal), ifLost, document)
		},
	}
	f := c.Flags()
	f.Var(&rotation.Expires, "expires", "when the new auth token stops working: a duration such as 90d, a date, or a time in RFC 3339")
	f.Var(&rotation.KeepOld, "keep-old", "when the old auth token stops working, in the same forms")
	f.BoolVar(&rotation.ReplaceNew, "replace-new", false, "replace the new auth token of an unfinished rotation, for example because it was lost")
	f.BoolVar(&finish, "finish", false, "drop the old auth token")
	return c
}

func newAuthRotateSecretCommand(env *environment, path *string) *cobra.Command {
	var finish bool
	c := &cobra.Command{
		Use: "rotate-secret", Short: "Replace the secret by which nodes recognize each other", Args: arguments(0),
		Long: `Replace the secret by which nodes recognize each other, while they run:

  fencepost auth rotate-secret            # copy the file to all nodes
  fencepost auth wait
  fencepost auth rotate-secret --finish   # copy the file again
  fencepost auth wait

In a directory of 'fencepost init', 'fencepost init push' copies the file and waits.

Run the commands on one copy of the file. Nodes may get it in any order, and restart at
any time. Don't finish before all have the first step: a node without it is cut off.`,
		RunE: func(*cobra.Command, []string) error {
			policy, err := editExisting(*path, func(policy *access.Policy) error { return permissions.RotateSecret(policy, finish) })
			if err != nil {
				return err
			}
			summary, nextStep := "added a new node secret", ", and then 'fencepost auth rotate-secret --finish'"
			if finish {
				summary, nextStep = "dropped the old node secret", ""
			}
			return env.printf(map[string]any{"permissions": policy.Digest(), "finished": finish},
				"%s; the file's digest is %s\nCopy it to all nodes, run 'fencepost auth wait'%s.\n", summary, policy.Digest(), nextStep)
		},
	}
	c.Flags().BoolVar(&finish, "finish", false, "drop the old secret")
	return c
}

func newAuthWaitCommand(env *environment, path *string) *cobra.Command {
	c := &cobra.Command{
		Use: "wait", Short: "Wait until all nodes use this file", Args: arguments(0),
		Long: `Wait until all members of the cluster at --endpoints use this file. If one doesn't
within --timeout, the command names it, and exits with 3.

It compares the file's digest with those that 'cluster status' shows under PERMISSIONS.
Any principal may ask.`,
		RunE: env.connected(func(ctx context.Context, c *client.Client, _ []string) error {
			p, err := access.Load(*path)
			if err != nil {
				return err
			}
			nodeCount, err := permissions.Wait(ctx, c, p.Digest())
			if err != nil {
				return err
			}
			return env.printf(map[string]any{"permissions": p.Digest(), "nodes": nodeCount}, "%d of %[1]d nodes use the permissions %s\n", nodeCount, p.Digest())
		}),
	}
	return options.DeclareCommand(c, options.Client)
}

func newAuthListCommand(env *environment, path *string) *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List principals and their permissions", Args: arguments(0),
		RunE: func(*cobra.Command, []string) error {
			p, err := access.Load(*path)
			if err != nil {
				return err
			}
			env.warnAboutPolicy(p)
			if p.OldNodeSecret != "" {
				env.warn("the old node secret is still accepted: 'fencepost auth rotate-secret --help' shows how to finish")
			}
			documents, rows := permissions.List(p)
			return env.printTable(map[string]any{"principals": documents, "permissions": p.Digest()}, rows...)
		},
	}
}

func newAuthRemoveCommand(env *environment, path *string) *cobra.Command {
	return &cobra.Command{
		Use: "remove NAME", Short: "Remove a principal", Args: arguments(1, "NAME"),
		RunE: func(_ *cobra.Command, args []string) error {
			_, err := editExisting(*path, func(p *access.Policy) error {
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

The actions are read, acquire, write, watch, admin and backup. A principal whose tokens
have all expired may do nothing.`,
		RunE: func(_ *cobra.Command, args []string) error {
			policy, err := access.Load(*path)
			if err != nil {
				return err
			}
			env.warnAboutPolicy(policy)
			action, prefix := access.Action(args[1]), strings.Join(args[2:], "") // prefix is "" if left out
			if !slices.Contains(access.Actions(), action) {
				return exit.UsageError(fmt.Errorf("%q is none of %v", args[1], access.Actions()))
			}
			allowed := policy.Allows(args[0], action, prefix)
			if policy.Principals[args[0]] == nil {
				return fmt.Errorf("%s has no principal %q", *path, args[0])
			}
			if allowed && !permissions.CanAuthenticate(policy.Principals[args[0]]) {
				allowed = false // its auth tokens have expired, which warnAboutPolicy has reported
			}
			// "yes" goes to stdout, and "no" is returned as an error, for exit code 1. JSON is printed in both cases.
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
