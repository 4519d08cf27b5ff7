package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"fencepost/cluster/certs"
	"fencepost/cmd/fencepost/internal/display"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/logwriter"
	"fencepost/cmd/fencepost/internal/options"
	"fencepost/cmd/fencepost/internal/server"
	"fencepost/cmd/fencepost/internal/stream"
	"fencepost/internal/endpointlist"
)

// This file runs one command line. It builds the tree of subcommands, defines the global flags, and turns a
// subcommand's error into a message and an exit code.

// environment holds the standard streams and the global flags of one run of the program. All subcommands get the same
// environment. It has no mutex, because a run executes only one subcommand.
type environment struct {
	stdin          io.Reader
	stdout, stderr io.Writer
	stderrQueue    *logwriter.Writer // nil unless the subcommand has options.QueuesMessages

	endpoints      []string        // the nodes' URLs; configure adds any missing scheme
	authToken      string          // --auth-token
	tokenFile      string          // --auth-token-file
	tls            certs.Files     // a client's certificate and trusted CAs; a server uses these files for its API
	output         string          // --output: the output format
	timeout        time.Duration   // --timeout
	configPath     string          // --config
	idempotencyKey string          // --idempotency-key; empty if it was not given
	sources        options.Sources // which environment variable or configuration line has set each flag
	system         string          // replaces runtime.GOOS in tests; normally empty

	server  server.Config    // the flags of 'fencepost server'
	hangups <-chan os.Signal // receives SIGHUP in 'fencepost server'; nil in other subcommands

	connectTimeout time.Duration // how long the client retries while no node accepts a connection
	asksForTLS     bool          // the user has given a TLS file, or written https:// in --endpoints
	logJSON        bool          // --log-json: warnings are printed as JSON log lines
	started        bool          // the command line has passed all checks, and the subcommand has begun
}

// run executes one command line and returns the process's exit code. exit.Help lists the codes. It reads the
// environment variables of the process.
func run(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	env := &environment{stdin: stdin, stdout: stdout, stderr: stderr, timeout: defaultTimeout}
	return env.run(ctx, args)
}

func (e *environment) run(ctx context.Context, args []string) int {
	e.connectTimeout = defaultConnectTimeout
	root := newRootCommand(e)
	root.SetArgs(args)
	found, _, _ := root.Find(args)
	// SIGHUP tells a server to reload its certificates and permissions, but kills a process that does not catch it.
	// So catch it before reading the configuration, which can take a while.
	if found.Name() == "server" {
		hangups, stop := server.CatchSignals()
		defer stop()
		e.hangups = hangups
	}
	if options.CommandHas(found, options.QueuesMessages) {
		e.queueMessages()
		defer e.stderrQueue.Flush()
		root.SetErr(e.stderr)
	}
	cmd, err := root.ExecuteContextC(ctx)
	// Any error from before the subcommand began is a mistake in the command line or the configuration.
	if err != nil && !e.started {
		err = exit.UsageError(err)
	}
	if err != nil {
		exit.Explain(e.stderr, cmd, err)
		// If the error is about a relative path that does not exist, also say what the working directory is.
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

Unless its description says otherwise, a flag can also be given as FENCEPOST_<FLAG> in
the environment (dashes become underscores: FENCEPOST_AUTH_TOKEN) and in a YAML file
(--config), with each command's flags under its name. A flag overrides the environment,
and the environment overrides the file:

  endpoints: [http://10.0.0.1:7001, http://10.0.0.2:7001]
  timeout: 5s
  kv:
    put:
      guard: held`,
		Version:       describeBuild().Version,
		SilenceUsage:  true,
		SilenceErrors: true,
		Args:          rejectUnknownSubcommand,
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
			// Without --timeout, a command gives up after defaultConnectTimeout if no node accepts a connection.
			// With it, the command keeps trying for the whole timeout.
			if cmd.Flags().Changed("timeout") {
				env.connectTimeout = env.timeout
			}
			env.started = true
			return nil
		},
	}
	root.SetIn(env.stdin)
	root.SetOut(env.stdout)
	root.SetErr(env.stderr)
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		return exit.UsageError(options.ExplainFlagError(cmd, err))
	})
	f := root.PersistentFlags()
	endpoints := []string{"http://127.0.0.1:7001", "http://127.0.0.1:7002", "http://127.0.0.1:7003"} // 'make run' and 'make cluster' use these
	f.StringSliceVar(&env.endpoints, "endpoints", endpoints, "the nodes, separated by commas: URLs, or host:port, which means https if you give a TLS file, if another endpoint is https, or if you give an auth token and a host is not loopback")
	options.Declare(f, "endpoints", options.ClientOnly, options.SkipsEmptyItems)
	f.StringVar(&env.authToken, "auth-token", "", "your auth token, if the cluster has permissions; to keep it out of the process list, set FENCEPOST_AUTH_TOKEN or use --config")
	options.Declare(f, "auth-token", options.ClientOnly, options.AuthToken)
	f.StringVar(&env.tokenFile, "auth-token-file", "", "file with your auth token; like the TLS files, it can be replaced while a command runs")
	options.Declare(f, "auth-token-file", options.ClientOnly, options.File)
	f.StringVar(&env.tls.CA, "tls-ca", "", "PEM file with the CA certificates that the nodes' certificates are checked against (default: the system's)")
	options.Declare(f, "tls-ca", options.TLS, options.File, options.CA, options.SafetyCheck)
	f.StringVar(&env.tls.Cert, "tls-cert", "", "PEM file with your client certificate, if the nodes require one")
	options.Declare(f, "tls-cert", options.TLS, options.File, options.PrivateKey, options.SafetyCheck)
	f.StringVar(&env.tls.Key, "tls-key", "", "PEM file with the key of --tls-cert")
	options.Declare(f, "tls-key", options.TLS, options.File, options.PrivateKey, options.SafetyCheck)
	f.StringVarP(&env.output, "output", "o", outputText, "what to print: text or json")
	options.Declare(f, "output", options.FixedWords)
	options.Duration(f, &env.timeout, "timeout", time.Millisecond, options.MaxSpan, "how long to retry. Without this flag, a command (but not lock) fails at once if no node is running")
	f.StringVar(&env.configPath, "config", "", "YAML file with flags; - is standard input")

	addGroup(root, "Leases and keys:", newLockCommand(env), newAcquireCommand(env), newRenewCommand(env), newReleaseCommand(env), newLeasesCommand(env), newJobsCommand(env), newKVCommand(env), newWatchCommand(env), newHistoryCommand(env), newGuardCommand(env))
	addGroup(root, "Running a cluster:", newInitCommand(env), newServerCommand(env), newDevCommand(env), newClusterCommand(env), newSnapshotCommand(env), newBenchCommand(env), newDemoCommand(env), newRecoverCommand(env), newUnblockCommand(env), withInitDirectory(env, newAuthCommand(env)), newDebugCommand(env))
	root.AddCommand(newVersionCommand(env), &cobra.Command{Use: "exit-codes", Short: "What the exit codes mean", Long: exit.Help})
	options.AcceptSpellings(root) // makes all flags tolerate stray line endings, spaces and the like
	addCompletions(env, root)
	return root
}

// configure sets the flags that the command line did not set, from environment variables and the configuration file.
// It then gives each endpoint its scheme, and prints any warnings about the settings.
func configure(env *environment, cmd *cobra.Command, args []string) (err error) {
	var warnings []string
	env.sources, warnings, err = options.Fill(cmd, args, env.input())
	if err != nil {
		return err
	}
	env.asksForTLS = endpointlist.AsksForTLS(env.endpoints, env.schemeSettings())
	env.endpoints = endpointlist.WithSchemes(env.endpoints, env.schemeSettings())
	if env.asksForTLS {
		warnings = append(warnings, options.ClearTextWarnings(cmd, env.endpoints)...)
	}
	env.logJSON, _ = cmd.Flags().GetBool("log-json") // false if the command has no such flag
	for _, w := range warnings {
		env.warn("%s", w)
	}
	return nil
}

// checkOutput returns a usage error unless --output names a format that cmd can print.
func (e *environment) checkOutput(cmd *cobra.Command) error {
	formats := outputFormats(cmd)
	switch {
	case slices.Contains(formats, e.output):
		return nil
	case e.output == "" || options.IsWord(e.output): // the value looks like a plain word, so it is safe to quote
		return exit.UsageError(fmt.Errorf("--output %q is not one of: %s", e.output, strings.Join(formats, ", ")))
	}
	// Any argument that begins with -o is parsed as this flag, and may be a secret. So the error does not quote it.
	return exit.UsageError(fmt.Errorf("the value of -o or --output is not one of: %s%s", strings.Join(formats, ", "), options.DashHint))
}

// input returns the opener for input files and stdin. Once "--config -" has consumed stdin, the opener refuses to
// read stdin again.
func (e *environment) input() stream.Input {
	return stream.Input{Stdin: e.stdin, StdinConsumed: e.started && e.configPath == stream.Stdio}
}

// addGroup adds subcommands to root, which the help lists together under title.
func addGroup(root *cobra.Command, title string, commands ...*cobra.Command) {
	root.AddGroup(&cobra.Group{ID: title, Title: title})
	for _, c := range commands {
		c.GroupID = title
		root.AddCommand(c)
	}
}

// newGroupCommand returns a command that only holds subcommands, such as 'kv'. Running it without a subcommand is a
// usage error.
func newGroupCommand(use, short string, commands ...*cobra.Command) *cobra.Command {
	c := &cobra.Command{
		Use: use, Short: short,
		Args: rejectUnknownSubcommand,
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

// rejectUnknownSubcommand validates the arguments of a command that only holds subcommands. Cobra has already matched
// the known subcommands, so any argument that remains is an unknown one.
func rejectUnknownSubcommand(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	err := fmt.Errorf("unknown command %q for %q", args[0], cmd.CommandPath())
	if similar := suggestions(cmd, args[0]); len(similar) > 0 {
		err = fmt.Errorf("%w: did you mean '%s'?", err, strings.Join(similar, "' or '"))
	}
	return err
}

// suggestions returns the commands that the user may have meant by word, which is not a subcommand of cmd.
//
// It first searches cmd's children and grandchildren, so that "get" finds "kv get". A command matches if it is named
// word, if it lists word in SuggestFor, or if its name is the plural of word. Plurals are listed first. If no command
// matches, suggestions returns cmd's subcommands with a similar spelling.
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
	cmd.SuggestionsMinimumDistance = 2 // the greatest edit distance that counts as similar
	for _, name := range cmd.SuggestionsFor(word) {
		paths = append(paths, cmd.CommandPath()+" "+name)
	}
	return paths
}

// arguments returns a validator for positional arguments. names lists all arguments that the command accepts, and
// required says how many of them, from the start, must be given.
func arguments(required int, names ...string) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		switch {
		case len(args) < required:
			return fmt.Errorf("%s is missing", strings.Join(names[len(args):required], " "))
		case len(args) > len(names):
			return fmt.Errorf("unexpected argument %q", args[len(names)])
		}
		return nil
	}
}
