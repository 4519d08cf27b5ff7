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
	"fencepost/cmd/fencepost/internal/prefix"
	"fencepost/cmd/fencepost/internal/stream"
	"fencepost/httpapi"
	"fencepost/httpapi/wire"
)

// This file defines the subcommands of 'fencepost kv', which read and write the built-in key-value store.
//
// get and list use a storeReader. It adds the flag --stale, and makes stale reads if that flag is given. It then
// keeps their lag, which is how far behind the answering node may be: printLag prints the lag on stderr, and
// lagDocument adds it to the JSON.

func newKVCommand(env *environment) *cobra.Command {
	c := newGroupCommand("kv", "Read keys, and write them with a token",
		newGetCommand(env), newPutCommand(env), newDeleteCommand(env), newDeletePrefixCommand(env), newKeyListCommand(env), newFenceCommand(env), newMoveCommand(env))
	c.Long = `Read keys, and write them with a token.

Every write needs the token of a lease. A write is refused if somebody else has
acquired that lease since. Each key remembers the newest token that changed it (its
watermark), and refuses older ones.`
	return options.DeclareCommand(c, options.KeyArgument)
}

// writeFlags holds the flags that put, delete and fence share.
type writeFlags struct {
	token     uint64                 // --token; 0 if it was not given
	guard     string                 // --guard: the guard mode
	lease     string                 // --lease
	version   uint64                 // --if-version
	absent    bool                   // --if-absent
	flagGiven func(name string) bool // reports whether the user has set a flag
}

// register adds the flags to c.
func (w *writeFlags) register(c *cobra.Command, env *environment) {
	f := c.Flags()
	addTokenFlag(f, &w.token)
	f.StringVar(&w.guard, "guard", string(client.Latest), "latest: refuse the write once somebody else has got the lease; held: as soon as the lease has ended")
	options.Declare(f, "guard", options.SafetyCheck)
	options.DeclareChoices(f, "guard", string(client.Latest), string(client.Held))
	f.StringVar(&w.lease, "lease", "", "refuse the write if the token belongs to another lease than this")
	options.Declare(f, "lease", options.SafetyCheck, options.LeaseName)
	options.Number(f, &w.version, "if-version", 0, wire.MaxNumber, "only if the key has this version (0: does not exist)")
	options.Declare(f, "if-version", options.SafetyCheck)
	f.BoolVar(&w.absent, "if-absent", false, "only if the key does not exist")
	options.Declare(f, "if-absent", options.SafetyCheck)
	addIdempotencyKeyFlag(c, env)
	w.flagGiven = f.Changed
}

// parse validates the flags, and returns them as the options of a guarded write.
func (w *writeFlags) parse() (client.Write, error) {
	if err := needToken(w.token); err != nil {
		return client.Write{}, fmt.Errorf("%w. Or let 'lock' get one, as in: fencepost lock NAME -- fencepost kv put KEY VALUE", err)
	}
	if w.guard != string(client.Latest) && w.guard != string(client.Held) {
		return client.Write{}, exit.UsageError(fmt.Errorf("--guard %q is neither latest nor held", w.guard))
	}
	if w.absent && w.flagGiven("if-version") {
		return client.Write{}, exit.UsageError(errors.New("use either --if-version or --if-absent, not both"))
	}
	out := client.Write{Token: w.token, Guard: client.Guard(w.guard), Lease: w.lease}
	if w.absent || w.flagGiven("if-version") {
		out.IfVersion = &w.version // with --if-absent this is 0, which means that the key must not exist
	}
	return out, nil
}

func newPutCommand(env *environment) *cobra.Command {
	var w writeFlags
	var file, contentType string
	var open bool
	c := &cobra.Command{
		Use: "put KEY {VALUE | - | --file F} --token N", SuggestFor: []string{"set", "write"},
		Short: "Write a value with a token",
		Long: `Write a value with a token. The value is the argument, or standard input (-), or a file.

A new key belongs to the token's lease: other leases can't change it. With --open they can.`,
		Args: arguments(1, "KEY", "VALUE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if _, err := w.parse(); err != nil {
				return err // report bad flags now, because reading the value may block on stdin
			}
			value, err := env.readValue(cmd.Context(), args[1:], file)
			if err != nil {
				return err
			}
			// Connect only now, so that the time spent reading the value does not count towards --timeout.
			return w.connected(env, func(ctx context.Context, c *client.Client, key string, write client.Write) error {
				write.ContentType, write.Open = contentType, open
				r, err := c.Put(ctx, key, value, write)
				if err != nil {
					return err
				}
				return env.printTable(r, []string{"KEY", "VERSION", "WATERMARK"}, []string{r.Key, number(r.Version), number(r.Watermark)})
			})(cmd, args)
		},
	}
	w.register(c, env)
	c.Flags().StringVar(&file, "file", "", "read the value from this file; - is standard input")
	options.Declare(c.Flags(), "file", options.File, options.WorkingDirectoryFirst)
	c.Flags().StringVar(&contentType, "content-type", "application/octet-stream", "stored with the value")
	c.Flags().BoolVar(&open, "open", false, "a new key belongs to no lease: any lease can change it")
	return c
}

// readValue returns the value that put is to write. args are the arguments after the key. The value must come from
// exactly one source: the argument, stdin ("-"), or the file of --file.
func (e *environment) readValue(ctx context.Context, args []string, file string) ([]byte, error) {
	hasArgument, hasFile := len(args) == 1, file != ""
	switch {
	case hasArgument == hasFile:
		return nil, exit.UsageError(errors.New("give the value once: as an argument, as - for stdin, or with --file"))
	case hasArgument && args[0] != stream.Stdio:
		return []byte(args[0]), nil
	}
	// Read the file, or else stdin, up to the greatest size that a value may have.
	b, err := e.input().ReadAtMost(ctx, cmp.Or(file, stream.Stdio), httpapi.DefaultLimits().ValueBytes)
	if err != nil {
		return nil, fmt.Errorf("read the value: %w", err)
	}
	return b, nil
}

// connected is like environment.connected, but also passes do the key (the first argument) and the validated flags.
func (w *writeFlags) connected(env *environment, do func(ctx context.Context, c *client.Client, key string, write client.Write) error) func(*cobra.Command, []string) error {
	return env.connected(func(ctx context.Context, c *client.Client, args []string) error {
		write, err := w.parse()
		if err != nil {
			return err
		}
		return do(ctx, c, args[0], write)
	})
}

func newDeleteCommand(env *environment) *cobra.Command {
	var w writeFlags
	c := &cobra.Command{
		Use: "delete KEY --token N", SuggestFor: []string{"del", "rm", "remove"}, Short: "Delete a key", Args: arguments(1, "KEY"),
		Long: "Delete a key. A token that was too old to change it is still refused after that.\nAn admin can delete many keys with 'fencepost kv delete-prefix'.",
		RunE: w.connected(env, func(ctx context.Context, c *client.Client, key string, write client.Write) error {
			r, err := c.Delete(ctx, key, write)
			if err != nil {
				return err
			}
			return env.printTable(r, []string{"KEY", "DELETED", "WATERMARK"}, []string{r.Key, yesNo(r.Deleted), number(r.Watermark)})
		}),
	}
	w.register(c, env)
	return c
}

const deletePrefixHelp = `Delete all keys that begin with PREFIX, whichever lease owns them. It is for admins.

PREFIX is literal: "job" matches "jobs/a" too, and * is no wildcard. It can't be empty.
The command shows what it would delete, and asks. Keys that are written meanwhile are
kept. Leases are not touched, and a token that was too old for a key is still refused.

It works in steps, and --timeout applies to each. If it stops halfway, it says how much it
has deleted and exits with 4. Repeat it to delete the rest.`

func newDeletePrefixCommand(env *environment) *cobra.Command {
	var deletion prefix.Deletion
	var dryRun, yes bool
	c := &cobra.Command{
		Use: "delete-prefix PREFIX", Short: "Delete all keys that begin with a prefix, as an admin", Long: deletePrefixHelp, Args: arguments(1, "PREFIX"),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			deletion.Prefix, deletion.Timeout = args[0], env.timeout
			mustAsk := !dryRun && !yes
			stdinHasConfig := env.configPath == stream.Stdio
			switch {
			case deletion.Prefix == "":
				return exit.UsageError(errors.New("the prefix is empty, which would delete all keys: is a variable not set?"))
			case mustAsk && (env.output == outputJSON || stdinHasConfig):
				return exit.UsageError(errors.New("-o json and --config - can't ask for confirmation: add --yes or --dry-run"))
			}
			// The steps' context has no deadline, so the client's patience would end them before a long --timeout.
			patience := client.WithPatience(max(env.timeout, client.DefaultPatience))
			if deletion.Client, err = env.newClient(client.WithConnectTimeout(env.connectTimeout), patience); err != nil {
				return err
			}
			defer deletion.Client.Close()
			if dryRun {
				return env.listPrefix(cmd.Context(), deletion)
			}
			return env.deletePrefix(cmd.Context(), deletion, yes)
		},
	}
	f := c.Flags()
	f.BoolVar(&dryRun, "dry-run", false, "change nothing: list the keys, with their count and bytes")
	options.Declare(f, "dry-run", options.SafetyCheck)
	f.BoolVar(&yes, "yes", false, "do not ask")
	options.Number(f, &deletion.AsOf, "as-of", 1, wire.MaxNumber, "keep keys written after this index, which a dry run prints (default: now)")
	options.Declare(f, "as-of", options.SafetyCheck)
	return c
}

// listPrefix runs 'kv delete-prefix --dry-run': it prints the keys that would be deleted, and a summary.
func (e *environment) listPrefix(ctx context.Context, d prefix.Deletion) (err error) {
	var report prefix.Report
	if e.output == outputJSON {
		report, err = d.Collect(ctx) // puts the keys into the report
	} else {
		report, err = d.List(ctx, e.stdout) // prints the keys as they arrive
	}
	if err != nil {
		return err
	}
	return e.printf(report, "%s\n", report)
}

// deletePrefix runs 'kv delete-prefix'. Unless yes is set, it first shows a preview and asks for confirmation.
func (e *environment) deletePrefix(ctx context.Context, d prefix.Deletion, yes bool) error {
	if !yes {
		report, err := d.Preview(ctx, e.stdout)
		if err != nil {
			return err
		}
		fmt.Fprintln(e.stdout, report)
		if report.Count == 0 {
			return nil
		}
		d.AsOf = report.AsOf // keep the keys that are written after the preview
		if !askToConfirm(ctx, e) {
			return errors.New("nothing was deleted: the answer was not yes. In a script, add --yes")
		}
	}
	report, err := d.Delete(ctx)
	// An error with the exit code exit.Unknown means that some keys may have been deleted. In that case, print the
	// report and also return the error. After any other error, nothing was deleted, and there is no report to print.
	if err != nil && exit.Code(err) != exit.Unknown {
		return err
	}
	return cmp.Or(err, e.printf(report, "%s\n", report))
}

func newFenceCommand(env *environment) *cobra.Command {
	var w writeFlags
	c := &cobra.Command{
		Use: "fence KEY --token N", Short: "Refuse older tokens on a key from now on, without changing its value", Args: arguments(1, "KEY"),
		RunE: w.connected(env, func(ctx context.Context, c *client.Client, key string, write client.Write) error {
			r, err := c.Fence(ctx, key, write)
			if err != nil {
				return err
			}
			if r.Watermark == 0 {
				fmt.Fprintf(env.stderr, "The key %s does not exist, so nothing was fenced.\n", key)
			}
			return env.printTable(r, []string{"KEY", "WATERMARK"}, []string{r.Key, number(r.Watermark)})
		}),
	}
	w.register(c, env)
	return c
}

func newGetCommand(env *environment) *cobra.Command {
	var reads storeReader
	c := &cobra.Command{
		Use:   "get KEY",
		Short: "Print a value",
		Long: `Print a value, byte for byte. On a terminal it ends with a newline, and control
characters are escaped. With -o json: version, token and watermark, too.`,
		Args: arguments(1, "KEY"),
		RunE: env.connected(func(ctx context.Context, c *client.Client, args []string) error {
			k, err := reads.key(ctx, c, args[0])
			reads.printLag(env)
			if err != nil {
				return err
			}
			if env.output == outputJSON {
				return env.printJSON(struct {
					keyDocument
					lagDocument
				}{keyDocument{k.Key, &k.Value, k.Version, k.Token, k.Watermark, k.ContentType, k.Lease}, reads.lagDocument})
			}
			// On a terminal, escape control characters, and add a final newline if the value has none.
			if stream.IsTerminal(env.stdout) {
				_, err = fmt.Fprintln(env.stdout, strings.TrimSuffix(display.Printable(string(k.Value)), "\n"))
				return err
			}
			_, err = env.stdout.Write(k.Value)
			return err
		}),
	}
	reads.register(c)
	return c
}

// keyDocument is a key's JSON form, as in the API. Value is encoded in base64, and is nil if values are not printed.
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
	var reads storeReader
	c := &cobra.Command{
		Use: "list [PREFIX]", Short: "List keys", Args: arguments(0, "PREFIX"),
		RunE: env.connected(func(ctx context.Context, c *client.Client, args []string) error {
			if values && env.output != outputJSON {
				return exit.UsageError(errors.New("--values needs -o json: values may be any bytes"))
			}
			keys, err := allPages("keys", args, func(p client.Page) ([]*client.Key, string, error) { return reads.keys(ctx, c, p, values) })
			if err != nil {
				return err
			}
			reads.printLag(env)
			documents := []keyDocument{}
			rows := [][]string{{"KEY", "VERSION", "TOKEN", "WATERMARK", "LEASE", "CONTENT TYPE"}}
			for _, k := range keys {
				d := keyDocument{Key: k.Key, Version: k.Version, Token: k.Token, Watermark: k.Watermark, ContentType: k.ContentType, Lease: k.Lease}
				if values {
					d.Value = &k.Value
				}
				documents = append(documents, d)
				rows = append(rows, []string{k.Key, number(k.Version), number(k.Token), number(k.Watermark), leaseOrOpen(k.Lease), k.ContentType})
			}
			return env.printTable(struct {
				Keys []keyDocument `json:"keys"`
				lagDocument
			}{documents, reads.lagDocument}, rows...)
		}),
	}
	c.Flags().BoolVar(&values, "values", false, "print values, too (with -o json)")
	reads.register(c)
	return options.DeclareCommand(c, options.PrefixArgument)
}

// leaseOrOpen returns a key's owner for a table. An open key has no owner.
func leaseOrOpen(lease string) string { return cmp.Or(lease, "(open)") }

// moveFlags holds the flags of 'kv move'.
type moveFlags struct {
	token, toToken uint64 // the tokens of the current and the new owner; 0 if not given
	from, to       string // the leases of the current and the new owner
	open, force    bool   // --open and --force
}

func newMoveCommand(env *environment) *cobra.Command {
	var m moveFlags
	c := &cobra.Command{
		Use:   "move KEY {--to LEASE | --open} --token N",
		Short: "Give a key to another lease, or open it to all",
		Long: `Give a key to another lease, or open it to all.

A key belongs to the lease that created it, and only that lease can change it. To move a
key, you need the tokens of both leases (--token and --to-token), and both must be held. If the second is refused as stale, release its lease and acquire it again,
then move.

--open needs --token alone. --force needs --to-token alone; it is for operators.`,
		Args: arguments(1, "KEY"),
		RunE: env.connected(func(ctx context.Context, c *client.Client, args []string) error {
			if err := m.check(); err != nil {
				return exit.UsageError(err)
			}
			if err := m.run(ctx, c, args[0]); err != nil {
				return err
			}
			return env.printTable(map[string]string{"key": args[0], "lease": m.to}, []string{"KEY", "LEASE"}, []string{args[0], leaseOrOpen(m.to)})
		}),
	}
	f := c.Flags()
	f.StringVar(&m.to, "to", "", "the lease that gets the key")
	options.Declare(f, "to", options.LeaseName)
	f.StringVar(&m.from, "from", "", "the lease that has the key (default: the one that the key names)")
	options.Declare(f, "from", options.LeaseName)
	addTokenFlag(f, &m.token)
	options.Number(f, &m.toToken, "to-token", 1, wire.MaxNumber, "token of the lease that gets the key")
	f.BoolVar(&m.open, "open", false, "any lease can change the key from now on")
	f.BoolVar(&m.force, "force", false, "move the key without a token of the lease that has it")
	addIdempotencyKeyFlag(c, env)
	return c
}

// check accepts three combinations: --to with both tokens, --to with --to-token and --force, and --open with --token.
func (m *moveFlags) check() error {
	hasTo, hasToken := m.to != "", m.token != 0
	switch {
	case m.open == hasTo:
		return errors.New("give either --to or --open")
	case m.open && m.force:
		return errors.New("--open needs a token of the lease that has the key; to open it by force, move it to a lease of yours with --force first")
	case !m.open && m.toToken == 0:
		return errors.New("--to-token is missing: acquire " + display.Quoted(m.to) + " to get one")
	case m.force == hasToken:
		return errors.New("give either --token (of the lease that has the key) or --force")
	}
	return nil
}

// run moves or opens the key. If it needs the current owner and --from was not given, it first reads the key.
func (m *moveFlags) run(ctx context.Context, c *client.Client, key string) error {
	to := client.LeaseToken{Lease: m.to, Token: m.toToken}
	if m.force {
		return c.ForceMove(ctx, key, to)
	}
	if m.from == "" {
		k, err := c.Get(ctx, key)
		if err != nil {
			return err
		}
		if alreadyOpen := k.Lease == ""; alreadyOpen && m.open {
			return nil
		}
		m.from = k.Lease
	}
	from := client.LeaseToken{Lease: m.from, Token: m.token}
	if m.open {
		return c.Open(ctx, key, from)
	}
	return c.Move(ctx, key, from, to)
}
