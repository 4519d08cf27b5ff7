package main

import (
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"fencepost/cmd/fencepost/internal/demo"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/options"
	"fencepost/guard"
)

// newDemoCommand returns 'fencepost demo'. Package demo runs the scenario.
func newDemoCommand(env *environment) *cobra.Command {
	var database string
	c := &cobra.Command{
		Use:   "demo",
		Short: "See how the late write of a former holder is refused",
		Long: `See how the late write of a former holder is refused.

The demo starts three servers and two writers, as real processes on free ports of this
machine. A takes a lease and is paused. B takes over. The leader is killed. A wakes up,
and its write is refused. Each step says what other lock services would have done. The
demo takes about ten seconds, and removes everything that it made.

With --sql the data is in a real database, which refuses A's UPDATE itself: SQLite, or
PostgreSQL with --sql=postgres. This needs the program sqlite3 or psql. For psql, set
PGHOST and so on as usual; the demo makes a database of its own, and drops it.`,
		Args: arguments(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
			defer stop()
			d := guard.Dialect(database) // the kind of SQL database; "" uses the built-in key-value store
			if d != "" && d != guard.SQLite && d != guard.Postgres {
				return exit.UsageError(fmt.Errorf("--sql %q is neither sqlite nor postgres", database))
			}
			// Story receives the narration for people. With -o json it is discarded, and Report prints the findings.
			if env.output == outputJSON {
				return demo.Run(ctx, demo.Config{Database: d, Story: io.Discard, Report: env.printJSON})
			}
			return demo.Run(ctx, demo.Config{Database: d, Story: env.stdout})
		},
	}
	c.Flags().StringVar(&database, "sql", "", "tell it with a real database: sqlite or postgres")
	options.DeclareChoices(c.Flags(), "sql", string(guard.SQLite), string(guard.Postgres))
	c.Flags().Lookup("sql").NoOptDefVal = string(guard.SQLite) // --sql without a value means SQLite
	c.AddCommand(newDemoWorkerCommand(env))
	notOnWindows(c, "run and pause servers")
	return options.DeclareCommand(c, options.Local)
}

// newDemoWorkerCommand returns the hidden subcommand that the demo starts as a process for each of its two writers.
func newDemoWorkerCommand(env *environment) *cobra.Command {
	c := &cobra.Command{
		Use: "worker NAME", Short: "A writer of the demo", Args: arguments(1, "NAME"), Hidden: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := env.newClient()
			if err != nil {
				return err
			}
			defer c.Close()
			// The demo directs this writer through stdin, and reads its results from stdout.
			return demo.Work(cmd.Context(), c, args[0], env.stdin, env.stdout)
		},
	}
	return options.DeclareCommand(c, options.Client)
}
