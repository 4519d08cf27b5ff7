package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"fencepost/cluster/certs"
	"fencepost/cmd/fencepost/internal/display"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/logwriter"
	"fencepost/cmd/fencepost/internal/options"
	"fencepost/cmd/fencepost/internal/server"
	"fencepost/cmd/fencepost/internal/stream"
)

// environment is what a command may touch outside itself, and the flags that all
// commands share. Commands of one run share it; nothing runs beside them.
type environment struct {
	stdin          io.Reader
	stdout, stderr io.Writer
	messages       *logwriter.Writer // the same as stderr, for a command with options.QueuesMessages

	endpoints []string
	authToken string
	tokenFile string
	tls       certs.Files // what a client shows and trusts; a server serves its API with it
	output    string
	timeout   time.Duration
	config    string
	key       string // --idempotency-key, of the commands that have it
	sources   options.Sources
	system    string // as runtime.GOOS, if it is not that

	server  server.Config    // the flags of 'fencepost server'
	hangups <-chan os.Signal // only for a server

	patience time.Duration // for how long a command tries, though no node listens
	logJSON  bool          // warnings are part of a log in JSON
	started  bool          // the command line was understood, and the command runs
}

// run executes one command line and returns the process's exit code; the table
// of codes is exit.Help. It reads the environment variables of the process.
func run(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	env := &environment{stdin: stdin, stdout: stdout, stderr: stderr, timeout: defaultTimeout}
	return env.run(ctx, args)
}

func (e *environment) run(ctx context.Context, args []string) int {
	e.patience = connectTimeout
	root := newRootCommand(e)
	root.SetArgs(args)
	found, _, _ := root.Find(args)
	if found.Name() == "server" {
		hangups, stop := server.CatchSignals() // before the configuration is read, which can take a while
		defer stop()
		e.hangups = hangups
	}
	if options.CommandHas(found, options.QueuesMessages) {
		e.queueMessages()
		defer e.messages.Flush()
		root.SetErr(e.stderr)
	}
	cmd, err := root.ExecuteContextC(ctx)
	if err != nil && !e.started {
		err = exit.UsageError(err)
	}
	if err != nil {
		exit.Explain(e.stderr, cmd, err)
		if advice := options.DirectoryAdvice(cmd, err); advice != "" {
			fmt.Fprintln(e.stderr, display.Printable(advice))
		}
	}
	return exit.Code(err)
}

func newRootCommand(env *environment) *cobra.Command {
	root := &cobra.Command{
		Use:   "fencepost",
		Short: "Leases with fencing tokens, and a key store that checks them",
		Long: `Leases with fencing tokens, and a key store that checks them.

Every flag can also be given as FENCEPOST_<FLAG> in the environment (dashes become
underscores: FENCEPOST_AUTH_TOKEN) and in a YAML file (--config), with each command's
flags under its name. A flag overrides the environment, and the
environment overrides the file:

  endpoints: [http://10.0.0.1:7001, http://10.0.0.2:7001]
  timeout: 5s
  kv:
    put:
      guard: held`,
		Version:       describeBuild().Version,
		SilenceUsage:  true,
		SilenceErrors: true,
		Args:          isCommand,
		RunE:          func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
		PersistentPreRunE: func(cmd *cobra.Command, args []string) error {
			if err := env.checkPlatform(cmd); err != nil {
				return err
			}
			if err := configure(env, cmd, args); err != nil {
				return err
			}
			if err := env.checkOutput(cmd); err != nil {
				return err
			}
			if cmd.Flags().Changed("timeout") {
				env.patience = env.timeout
			}
			env.started = true
			return nil
		},
	}
	root.SetIn(env.stdin)
	root.SetOut(env.stdout)
	root.SetErr(env.stderr)
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		if none, ok := errors.AsType[*pflag.NotExistError](err); ok {
			long, _, _ := strings.Cut(none.GetSpecifiedShortnames(), "=") // behind a single dash that should be two: -ttl 5s, -ttl=5s
			if cmd.Flags().Lookup(long) != nil {
				return exit.UsageError(fmt.Errorf("%w: did you mean --%s with two dashes?", err, long))
			}
			suggestion := options.SuggestFlag(cmd, cmp.Or(long, none.GetSpecifiedName()))
			err = fmt.Errorf("%w%s (an argument that begins with - goes after --)", err, suggestion)
		}
		return exit.UsageError(err)
	})
	f := root.PersistentFlags()
	endpoints := []string{"http://127.0.0.1:7001", "http://127.0.0.1:7002", "http://127.0.0.1:7003"} // of 'make run' and 'make cluster'
	f.StringSliceVar(&env.endpoints, "endpoints", endpoints, "the nodes, separated by commas: host:port, or a URL")
	options.Declare(f, "endpoints", options.Connection, options.SkipsEmptyItems)
	f.StringVar(&env.authToken, "auth-token", "", "your auth token, if the cluster has permissions; to keep it out of the process list, set FENCEPOST_AUTH_TOKEN or use --config")
	options.Declare(f, "auth-token", options.Connection, options.AuthToken)
	f.StringVar(&env.tokenFile, "auth-token-file", "", "file with your auth token; like the TLS files, it can be replaced while a command runs")
	options.Declare(f, "auth-token-file", options.Connection, options.File)
	f.StringVar(&env.tls.CA, "tls-ca", "", "PEM file with the CA certificates that the nodes' certificates are checked against (default: the system's)")
	options.Declare(f, "tls-ca", options.TLS, options.File, options.CA, options.Check)
	f.StringVar(&env.tls.Cert, "tls-cert", "", "PEM file with your client certificate, if the nodes require one")
	options.Declare(f, "tls-cert", options.TLS, options.File, options.PrivateKey, options.Check)
	f.StringVar(&env.tls.Key, "tls-key", "", "PEM file with the key of --tls-cert")
	options.Declare(f, "tls-key", options.TLS, options.File, options.PrivateKey, options.Check)
	f.StringVarP(&env.output, "output", "o", outputText, "what to print: text or json")
	options.Duration(f, &env.timeout, "timeout", time.Millisecond, options.MaxSpan, "how long to retry. Without this flag, a command (but not lock) fails at once if no node is running")
	f.StringVar(&env.config, "config", "", "YAML file with flags; - is standard input")

	add(root, "Leases and keys:", newLockCommand(env), newAcquireCommand(env), newRenewCommand(env), newReleaseCommand(env), newLeasesCommand(env), newJobsCommand(env), newKVCommand(env), newWatchCommand(env), newHistoryCommand(env), newGuardCommand(env))
	add(root, "Running a cluster:", newInitCommand(env), newServerCommand(env), newDevCommand(env), newClusterCommand(env), newSnapshotCommand(env), newBenchCommand(env), newDemoCommand(env), newRecoverCommand(env), newUnblockCommand(env), updatingFolders(env, newAuthCommand(env)), newDebugCommand(env))
	root.AddCommand(newVersionCommand(env), &cobra.Command{Use: "exit-codes", Short: "What the exit codes mean", Long: exit.Help})
	options.AcceptSpellings(root)
	addCompletions(env, root)
	return root
}

// configure fills the flags that the command line left open, and prints the warnings about them.
func configure(env *environment, cmd *cobra.Command, args []string) (err error) {
	var warnings []string
	env.sources, warnings, err = options.Fill(cmd, args, env.input())
	env.logJSON, _ = cmd.Flags().GetBool("log-json") // false if the command has no such flag
	for _, w := range warnings {
		env.warn("%s", w)
	}
	return err
}

func (e *environment) checkOutput(cmd *cobra.Command) error {
	if can := outputs(cmd); !slices.Contains(can, e.output) {
		return exit.UsageError(fmt.Errorf("--output %q is not one of: %s", e.output, strings.Join(can, ", ")))
	}
	return nil
}

func (e *environment) input() stream.Input {
	return stream.Input{Stdin: e.stdin, Taken: e.started && e.config == stream.Stdio}
}

func add(root *cobra.Command, title string, commands ...*cobra.Command) {
	root.AddGroup(&cobra.Group{ID: title, Title: title})
	for _, c := range commands {
		c.GroupID = title
		root.AddCommand(c)
	}
}

// newGroupCommand is a command that only holds others; called without one of
// them it is a mistake.
func newGroupCommand(use, short string, commands ...*cobra.Command) *cobra.Command {
	c := &cobra.Command{
		Use: use, Short: short,
		Args: isCommand,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var names []string
			for _, sub := range cmd.Commands() {
				if sub.IsAvailableCommand() {
					names = append(names, sub.Name())
				}
			}
			return exit.UsageError(fmt.Errorf("a subcommand is missing: use one of %s", strings.Join(names, ", ")))
		},
	}
	c.AddCommand(commands...)
	return c
}

// isCommand is for a command that only holds others: what it gets is none of their names.
func isCommand(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	err := fmt.Errorf("unknown command %q for %q", args[0], cmd.CommandPath())
	if like := suggestions(cmd, args[0]); len(like) > 0 {
		err = fmt.Errorf("%w: did you mean '%s'?", err, strings.Join(like, "' or '"))
	}
	return err
}

// suggestions are commands that may be meant by a word that is none under cmd: one of that name
// deeper down, such as "kv get" for "get", or else one with a similar name. A plural comes first.
func suggestions(cmd *cobra.Command, word string) (paths []string) {
	for _, group := range append([]*cobra.Command{cmd}, cmd.Commands()...) {
		for _, c := range group.Commands() {
			switch {
			case c.Name() == word+"s":
				paths = slices.Insert(paths, 0, c.CommandPath())
			case c.Name() == word || slices.Contains(c.SuggestFor, word):
				paths = append(paths, c.CommandPath())
			}
		}
	}
	if len(paths) > 0 {
		return paths
	}
	cmd.SuggestionsMinimumDistance = 2 // of letters
	for _, name := range cmd.SuggestionsFor(word) {
		paths = append(paths, cmd.CommandPath()+" "+name)
	}
	return paths
}

// arguments is for a command that takes arguments of these names, and needs the first
// ones.
func arguments(needed int, names ...string) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		switch {
		case len(args) < needed:
			return fmt.Errorf("%s is missing", strings.Join(names[len(args):needed], " "))
		case len(args) > len(names):
			return fmt.Errorf("unexpected argument %q", args[len(names)])
		}
		return nil
	}
}
