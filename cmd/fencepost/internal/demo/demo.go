// Package demo implements 'fencepost demo', which shows with real processes how the late write of a former holder is
// refused. It starts this program again: three times as 'server', and twice as 'demo worker'.
//
// The story is the sequence of steps that the demo performs and prints. Worker A acquires a lease, and is paused
// until the lease has expired. Worker B takes over. Then A wakes up, and its write is refused. Along the way, the
// demo checks some of the promises (P1, P4 and so on) in docs/reference/promises.md.
package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"fencepost/guard"
)

const (
	demoTTL   = 2 * time.Second // the TTL of A's lease, which has to expire
	demoLease = "report"
	demoKey   = "report/today"
	// demoTimeout limits the whole story, which normally takes about ten seconds.
	demoTimeout = 3 * time.Minute
	// demoLongTTL is the TTL of B's lease. It outlasts the story, so no pause can make B lose its lease.
	demoLongTTL = 5 * time.Minute
)

// A finding is the result of checking one promise in this run.
type finding struct {
	Promise string `json:"promise"`
	What    string `json:"what"`
	Kept    bool   `json:"kept"`
}

// Config selects the story, and says where its output goes.
type Config struct {
	Database guard.Dialect            // the database that the workers write to; "" means fencepost's own keys
	Story    io.Writer                // receives the human-readable text
	Report   func(document any) error // receives the findings for output as JSON; may be nil
}

// A demo is one run of the story.
type demo struct {
	Config
	processes *processes
	findings  []finding
	steps     int // how many steps have been printed
}

// Run performs the story, and then removes the processes and data that it has created. It fails if a promise was
// broken.
func Run(ctx context.Context, cfg Config) (err error) {
	began := time.Now()
	ctx, cancel := context.WithTimeoutCause(ctx, demoTimeout, fmt.Errorf("it has taken longer than %s; if this machine is busy, try again later", demoTimeout))
	defer cancel()
	processes, err := newProcesses()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, processes.close()) }()
	d := &demo{Config: cfg, processes: processes}
	d.printLine("A writer that wakes up too late, with real processes on this machine.")
	tell := d.keyStory
	if cfg.Database != "" {
		tell = d.sqlStory
	}
	if err := tell(ctx); err != nil {
		if ctx.Err() != nil {
			err = fmt.Errorf("the demo was ended: %w", context.Cause(ctx))
		}
		return errors.Join(err, processes.exitedServerLogs()) // a server's log may explain the failure
	}
	return d.judge(time.Since(began))
}

// judge reports and prints the findings. It fails if a promise was broken.
func (d *demo) judge(took time.Duration) error {
	keptCount := len(slices.DeleteFunc(slices.Clone(d.findings), func(f finding) bool { return !f.Kept }))
	allKept := keptCount == len(d.findings)
	if d.Report != nil {
		if err := d.Report(map[string]any{"kept": allKept, "promises": d.findings, "took_ms": took.Milliseconds()}); err != nil {
			return err
		}
	}
	d.printLine("\nWhat was promised, and seen in this run:\n")
	for _, f := range d.findings {
		verdict := "kept  "
		if !f.Kept {
			verdict = "BROKEN"
		}
		d.printLine("  %s  %-3s %s", verdict, f.Promise, f.What)
	}
	d.printLine("\n%d of %d kept, in %s.", keptCount, len(d.findings), took.Round(100*time.Millisecond))
	if !allKept {
		return fmt.Errorf("%d promises were broken", len(d.findings)-keptCount)
	}
	return nil
}

func (d *demo) printLine(format string, args ...any) { fmt.Fprintf(d.Story, format+"\n", args...) }

// printStep prints the next numbered step of the story. Lines after the first are indented.
func (d *demo) printStep(format string, args ...any) {
	d.steps++
	text := strings.ReplaceAll(fmt.Sprintf(format, args...), "\n", "\n   ")
	text = strings.ReplaceAll(text, "\n   \n", "\n\n") // don't indent empty lines
	d.printLine("\n%d. %s", d.steps, text)
}

// compareOthers prints what other lock services would have done at this step. Its arguments alternate between a
// service's name and the text about it.
func (d *demo) compareOthers(pairs ...string) {
	for i := 0; i+1 < len(pairs); i += 2 {
		d.printLine("     | %-6s  %s", pairs[i], strings.ReplaceAll(pairs[i+1], "\n", "\n     |         "))
	}
}

// addFinding records whether a promise was kept, with a description of what was checked.
func (d *demo) addFinding(promise string, kept bool, format string, args ...any) {
	d.findings = append(d.findings, finding{promise, fmt.Sprintf(format, args...), kept})
}
