package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"fencepost/client"
	"fencepost/cmd/fencepost/internal/display"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/options"
	"fencepost/cmd/fencepost/internal/stream"
	"fencepost/httpapi/wire"
)

func newKVCommand(env *environment) *cobra.Command {
	c := newGroupCommand("kv", "Read keys, and write them with a token",
		newGetCommand(env), newPutCommand(env), newDeleteCommand(env), newKeyListCommand(env), newFenceCommand(env), newMoveCommand(env))
	c.Long = `Read keys, and write them with a token.

Every write needs the token of a lease. A write is refused if somebody else has
acquired that lease since. Each key remembers the newest token that changed it (its
watermark), and refuses older ones.`
	return c
}

// A writing is the flags that every guarded write has.
type writing struct {
	token    uint64
	guard    string
	lease    string
	version  uint64
	absent   bool
	key      string
	flagsSet func(name string) bool
}

func (w *writing) flags(c *cobra.Command) {
	f := c.Flags()
	tokenFlag(f, &w.token)
	f.StringVar(&w.guard, "guard", string(client.Latest), "latest: refuse the write once somebody else has got the lease; held: as soon as the lease has ended")
	f.StringVar(&w.lease, "lease", "", "refuse the write if the token belongs to another lease than this")
	options.Number(f, &w.version, "if-version", 0, wire.MaxNumber, "only if the key has this version (0: does not exist)")
	f.BoolVar(&w.absent, "if-absent", false, "only if the key does not exist")
	keyFlag(c, &w.key)
	w.flagsSet = f.Changed
}

func (w *writing) write() (client.Write, error) {
	if err := needToken(w.token); err != nil {
		return client.Write{}, err
	}
	if w.guard != string(client.Latest) && w.guard != string(client.Held) {
		return client.Write{}, exit.UsageError(fmt.Errorf("--guard %q is neither latest nor held", w.guard))
	}
	if w.absent && w.flagsSet("if-version") {
		return client.Write{}, exit.UsageError(errors.New("use either --if-version or --if-absent, not both"))
	}
	out := client.Write{Token: w.token, Guard: client.Guard(w.guard), Lease: w.lease}
	if w.absent || w.flagsSet("if-version") {
		out.IfVersion = &w.version
	}
	return out, nil
}

func newPutCommand(env *environment) *cobra.Command {
	var w writing
	var file, contentType string
	var open bool
	c := &cobra.Command{
		Use: "put KEY {VALUE | - | --file F} --token N", SuggestFor: []string{"set", "write"},
		Short: "Write a value with a token",
		Long: `Write a value with a token. The value is the argument, or standard input (-), or a file.

A new key belongs to the token's lease: other leases can't change it. With --open they can.`,
		Args: arguments(1, "KEY", "VALUE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if _, err := w.write(); err != nil {
				return err // before stdin is waited for
			}
			value, err := env.value(cmd.Context(), args[1:], file)
			if err != nil {
				return err
			}
			return w.run(cmd, env, func(ctx context.Context, c *client.Client, write client.Write) (any, [][]string, error) {
				write.ContentType, write.Open = contentType, open
				r, err := c.Put(ctx, args[0], value, write)
				if err != nil {
					return nil, nil, err
				}
				return r, [][]string{{"KEY", "VERSION", "WATERMARK"}, {r.Key, number(r.Version), number(r.Watermark)}}, nil
			})
		},
	}
	w.flags(c)
	c.Flags().StringVar(&file, "file", "", "read the value from this file; - is standard input")
	c.Flags().StringVar(&contentType, "content-type", "application/octet-stream", "stored with the value")
	c.Flags().BoolVar(&open, "open", false, "a new key belongs to no lease: any lease can change it")
	return c
}

// value is what put writes: exactly one of argument, stdin and file.
func (e *environment) value(ctx context.Context, args []string, file string) ([]byte, error) {
	switch {
	case (len(args) == 1) == (file != ""):
		return nil, exit.UsageError(errors.New("give the value once: as an argument, as - for stdin, or with --file"))
	case file == "" && args[0] != stream.Stdio:
		return []byte(args[0]), nil
	}
	b, err := e.input().Read(ctx, cmp.Or(file, stream.Stdio))
	if err != nil {
		return nil, fmt.Errorf("read the value: %w", err)
	}
	return b, nil
}

// run makes the one call of a command that writes, as its flags say, and prints
// what came of it: a document, or a table.
func (w *writing) run(cmd *cobra.Command, env *environment, call func(context.Context, *client.Client, client.Write) (any, [][]string, error)) error {
	write, err := w.write()
	if err != nil {
		return err
	}
	c, ctx, done, err := env.connect(withKey(cmd.Context(), w.key))
	if err != nil {
		return err
	}
	defer done()
	document, rows, err := call(ctx, c, write)
	if err != nil {
		return err
	}
	return env.table(document, rows...)
}

func newDeleteCommand(env *environment) *cobra.Command {
	var w writing
	c := &cobra.Command{
		Use: "delete KEY --token N", SuggestFor: []string{"del", "rm", "remove"}, Short: "Delete a key", Args: arguments(1, "KEY"),
		Long: "Delete a key. A token that was too old to change it is still refused after that.",
		RunE: func(cmd *cobra.Command, args []string) error {
			return w.run(cmd, env, func(ctx context.Context, c *client.Client, write client.Write) (any, [][]string, error) {
				r, err := c.Delete(ctx, args[0], write)
				if err != nil {
					return nil, nil, err
				}
				return r, [][]string{{"KEY", "DELETED", "WATERMARK"}, {r.Key, yesNo(r.Deleted), number(r.Watermark)}}, nil
			})
		},
	}
	w.flags(c)
	return c
}

func newFenceCommand(env *environment) *cobra.Command {
	var w writing
	c := &cobra.Command{
		Use: "fence KEY --token N", Short: "Refuse older tokens on a key from now on, without changing its value", Args: arguments(1, "KEY"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return w.run(cmd, env, func(ctx context.Context, c *client.Client, write client.Write) (any, [][]string, error) {
				r, err := c.Fence(ctx, args[0], write)
				if err != nil {
					return nil, nil, err
				}
				if r.Watermark == 0 {
					fmt.Fprintf(env.stderr, "The key %s does not exist, so nothing was fenced.\n", args[0])
				}
				return r, [][]string{{"KEY", "WATERMARK"}, {r.Key, number(r.Watermark)}}, nil
			})
		},
	}
	w.flags(c)
	return c
}

func newGetCommand(env *environment) *cobra.Command {
	return &cobra.Command{
		Use:   "get KEY",
		Short: "Print a value",
		Long: `Print a value, byte for byte. On a terminal it ends with a newline, and control
characters are escaped. With -o json: version, token and watermark, too.`,
		Args: arguments(1, "KEY"),
		RunE: env.connected(func(ctx context.Context, c *client.Client, args []string) error {
			k, err := c.Get(ctx, args[0])
			if err != nil {
				return err
			}
			if env.output == outputJSON {
				return env.printJSON(keyDocument{k.Key, &k.Value, k.Version, k.Token, k.Watermark, k.ContentType, k.Lease})
			}
			if stream.IsTerminal(env.stdout) {
				_, err = fmt.Fprintln(env.stdout, strings.TrimSuffix(display.Printable(string(k.Value)), "\n"))
				return err
			}
			_, err = env.stdout.Write(k.Value)
			return err
		}),
	}
}

// keyDocument is a key as the API shows it; a value is in base64, nil is none.
type keyDocument struct {
	Key         string  `json:"key"`
	Value       *[]byte `json:"value_base64,omitempty"`
	Version     uint64  `json:"version"`
	Token       uint64  `json:"token"`
	Watermark   uint64  `json:"watermark"`
	ContentType string  `json:"content_type,omitempty"`
	Lease       string  `json:"lease"`
}

func newKeyListCommand(env *environment) *cobra.Command {
	var values bool
	c := &cobra.Command{
		Use: "list [PREFIX]", Short: "List keys", Args: arguments(0, "PREFIX"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if values && env.output != outputJSON {
				return exit.UsageError(errors.New("--values needs -o json: values may be any bytes"))
			}
			p := client.Page{Prefix: strings.Join(args, ""), Limit: pageSize} // of at most one
			c, ctx, done, err := env.connect(cmd.Context())
			if err != nil {
				return err
			}
			defer done()
			documents := []keyDocument{}
			rows := [][]string{{"KEY", "VERSION", "TOKEN", "WATERMARK", "LEASE", "CONTENT TYPE"}}
			for more := true; more; more = p.After != "" {
				keys, next, err := c.List(ctx, p, values)
				if err != nil {
					return err
				}
				if next != "" && next <= p.After {
					return fmt.Errorf("list keys: page after %q goes back to %q", p.After, next)
				}
				p.After = next
				for _, k := range keys {
					d := keyDocument{k.Key, nil, k.Version, k.Token, k.Watermark, k.ContentType, k.Lease}
					if values {
						d.Value = &k.Value
					}
					documents = append(documents, d)
					rows = append(rows, []string{k.Key, number(k.Version), number(k.Token), number(k.Watermark), leaseOrOpen(k.Lease), k.ContentType})
				}
			}
			return env.table(map[string]any{"keys": documents}, rows...)
		},
	}
	c.Flags().BoolVar(&values, "values", false, "print values, too (with -o json)")
	return c
}

func leaseOrOpen(lease string) string { return cmp.Or(lease, "(open)") }
