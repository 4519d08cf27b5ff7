package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"fencepost/guard"
)

const (
	demoTTL   = 2 * time.Second // of A, whose lease has to run out
	demoLease = "report"
	demoKey   = "report/today"
	// demoBound is for the whole story, which takes about ten seconds.
	demoBound = 3 * time.Minute
	// demoLongTTL is B's. It outlasts the story, so no pause can make B give up its lease.
	demoLongTTL = 5 * time.Minute
)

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
			tell := (*demo).story
			if d := guard.Dialect(database); d == guard.SQLite || d == guard.Postgres {
				tell = func(s *demo, ctx context.Context) error { return s.sqlStory(ctx, d) }
			} else if database != "" {
				return usageError(fmt.Errorf("--sql %q is neither sqlite nor postgres", database))
			}
			return runDemo(ctx, env, tell)
		},
	}
	c.Flags().StringVar(&database, "sql", "", "tell it with a real database: sqlite or postgres")
	c.Flags().Lookup("sql").NoOptDefVal = string(guard.SQLite)
	c.AddCommand(newDemoWorkerCommand(env))
	return c
}

// A finding is one promise, looked at in this run.
type finding struct {
	Promise string `json:"promise"`
	What    string `json:"what"`
	Kept    bool   `json:"kept"`
}

// A demo is one run of the story.
type demo struct {
	env      *environment
	cast     *cast
	findings []finding
	steps    int
}

func runDemo(ctx context.Context, env *environment, tell func(*demo, context.Context) error) (err error) {
	began := time.Now()
	ctx, cancel := context.WithTimeoutCause(ctx, demoBound, fmt.Errorf("it has taken longer than %s; if this machine is busy, try again later", demoBound))
	defer cancel()
	cast, err := newCast()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, cast.close()) }()
	d := &demo{env: env, cast: cast}
	d.line("A writer that wakes up too late, with real processes on this machine.")
	if err := tell(d, ctx); err != nil {
		if ctx.Err() != nil {
			err = fmt.Errorf("the demo was ended: %w", context.Cause(ctx))
		}
		return errors.Join(err, cast.lastWords())
	}
	return d.judge(time.Since(began))
}

// judge prints what was promised and what was seen.
func (d *demo) judge(took time.Duration) error {
	kept := 0
	for _, f := range d.findings {
		if f.Kept {
			kept++
		}
	}
	all := kept == len(d.findings)
	if d.env.output == outputJSON {
		err := d.env.printJSON(map[string]any{"kept": all, "promises": d.findings, "took_ms": took.Milliseconds()})
		if err != nil {
			return err
		}
	} else {
		d.line("\nWhat was promised, and seen in this run:\n")
		for _, f := range d.findings {
			verdict := "kept  "
			if !f.Kept {
				verdict = "BROKEN"
			}
			d.line("  %s  %-3s %s", verdict, f.Promise, f.What)
		}
		d.line("\n%d of %d kept, in %s.", kept, len(d.findings), took.Round(100*time.Millisecond))
	}
	if !all {
		return fmt.Errorf("%d promises were broken", len(d.findings)-kept)
	}
	return nil
}

func (d *demo) line(format string, args ...any) {
	if d.env.output == outputText {
		fmt.Fprintf(d.env.stdout, format+"\n", args...)
	}
}

// step tells what has happened; lines after the first are indented below it.
func (d *demo) step(format string, args ...any) {
	d.steps++
	text := strings.ReplaceAll(fmt.Sprintf(format, args...), "\n", "\n   ")
	text = strings.ReplaceAll(text, "\n   \n", "\n\n")
	d.line("\n%d. %s", d.steps, text)
}

// peers tells what other locks would have done at this point: pairs of who and
// what.
func (d *demo) peers(pairs ...string) {
	for i := 0; i+1 < len(pairs); i += 2 {
		d.line("     | %-6s  %s", pairs[i], strings.ReplaceAll(pairs[i+1], "\n", "\n     |         "))
	}
}

func (d *demo) found(promise string, kept bool, format string, args ...any) {
	d.findings = append(d.findings, finding{promise, fmt.Sprintf(format, args...), kept})
}
