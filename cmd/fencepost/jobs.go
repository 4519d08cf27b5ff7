package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"fencepost/client"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/jobs"
	"fencepost/cmd/fencepost/internal/options"
)

// This file defines 'fencepost jobs', which lists the jobs that run once per period or value. Each such job notes its
// runs in a key, the job's record. Package jobs finds and formats those records.

const outputPrometheus = "prometheus"

const jobsHelp = `List the jobs that run once per period or value ('fencepost lock --once-per'), unfinished
ones first. You see up to 100,000 jobs whose records you may read: the keys NAME/once and
NAME/once/JOB that begin with PREFIX. A job that has never run has no record.

  failed             its last run is over and has no success on record, or its record is damaged
  running or failed  you may not read its lease, which would tell
  running
  started            with --at-most-once: its start counts, whatever its result
  succeeded

Both times are when a run was started, so their ages include any wait for the lease. They
are in your time zone, and with -o json in UTC. -o prometheus prints them for the textfile
collector of node_exporter.

For runs of 'fencepost lock', DURATION is how long the command itself took, or has been
running. RESULT is its exit code or signal, or why it can't start. "no end recorded" means
that lock was killed, lost the lease, or could not write the record.

A row ends with "late" if a whole period has passed without a success, whatever its state.
So a nightly job that succeeded on Monday is late from Wednesday, 0:00. With -o json, that
moment is late_at. Only 'fencepost lock --once-per' records it. Being late changes no exit code.

With --max-age, it is a check for cron or a monitor. It lists only the jobs that have no
success so recent, a time over ten minutes in the future, or a damaged record. -o prometheus
still has all.

Exit codes:

  1  --max-age has found such a job
  2  the command line is wrong
  3  the cluster can't be asked or refuses, the list is cut short, or --max-age finds no job

To retire a job, stop scheduling it, and delete its record:

  fencepost lock NAME -- fencepost kv delete NAME/once`

func newJobsCommand(env *environment) *cobra.Command {
	var maxAge time.Duration
	c := &cobra.Command{
		Use: "jobs [PREFIX]", Short: "List once-per jobs, and check that they have succeeded", Long: jobsHelp, Args: arguments(0, "PREFIX"),
		Annotations: map[string]string{extraFormatsKey: outputPrometheus},
		RunE: env.connected(func(ctx context.Context, c *client.Client, args []string) error {
			return env.listJobs(ctx, c, strings.Join(args, ""), maxAge) // the prefix is "" if left out
		}),
	}
	options.Duration(c.Flags(), &maxAge, "max-age", time.Second, options.MaxSpan, "fail unless every job has a success this recent, such as 26h for a nightly job")
	options.Declare(c.Flags(), "max-age", options.SafetyCheck)
	return options.DeclareCommand(c, options.PrefixArgument)
}

// listJobs prints the jobs whose records begin with prefix. jobsHelp lists the exit codes.
//
// If maxAge is not 0, listJobs acts as a check: it fails if a job is overdue, or if no job is found. A job is overdue
// if it has no success within maxAge, a time far in the future, or a damaged record. The check prints only the
// overdue jobs, except with -o prometheus.
func (e *environment) listJobs(ctx context.Context, c *client.Client, prefix string, maxAge time.Duration) error {
	// If the search fails halfway, findJobs returns the jobs found so far together with the error.
	all, searchErr := e.findJobs(ctx, c, prefix)
	// A mistake in the command line keeps its exit code. Any other failure of the search exits with 3 (Unavailable).
	if exit.Code(searchErr) == exit.Usage {
		return searchErr
	}
	if searchErr != nil && len(all) == 0 {
		return exit.With(exit.Unavailable, fmt.Errorf("can't list the jobs: %w", searchErr))
	}
	now := time.Now()
	check := maxAge > 0
	overdue := jobs.Overdue(all, now, maxAge)
	shown := all
	if check && e.output != outputPrometheus {
		shown = overdue
	}
	complete := searchErr == nil
	if err := e.printJobs(shown, now, complete); err != nil {
		return exit.With(exit.Unavailable, err)
	}
	switch {
	case searchErr != nil:
		return exit.With(exit.Unavailable, fmt.Errorf("the list is cut short after %d jobs: %w", len(all), searchErr))
	case len(all) == 0 && check:
		return exit.With(exit.Unavailable, fmt.Errorf("found no job: no record that you may read begins with %q", prefix))
	case len(all) == 0 && e.output == outputText:
		fmt.Fprintf(e.stderr, "Found no job: no record that you may read begins with %q.\n", prefix)
	case len(overdue) > 0 && check:
		return fmt.Errorf("no success in the last %s for %d of %d jobs: %s", maxAge, len(overdue), len(all), firstTitles(overdue))
	}
	return nil
}

// findJobs returns the jobs under prefix that the user may read.
//
// It first asks the cluster which prefixes the user may read (readablePrefixes), and then searches under those.
// During an outage, that first request fails, and readablePrefixes assumes that all names are readable. The search
// itself retries until the cluster is back, and may then be forbidden. In that case findJobs asks for the prefixes
// again, and repeats the search if they have changed.
func (e *environment) findJobs(ctx context.Context, c *client.Client, prefix string) ([]jobs.Job, error) {
	warnSkipped := func(key string) { e.warn("%q is left out: it is a damaged record, or none", key) }
	readable := e.readablePrefixes(ctx)
	found, err := jobs.Find(ctx, c, prefix, readable, warnSkipped)
	if refusal, ok := errors.AsType[*client.Error](err); !ok || refusal.Code != client.CodeForbidden {
		return found, err
	}
	if current := e.readablePrefixes(ctx); !slices.Equal(current, readable) {
		return jobs.Find(ctx, c, prefix, current, warnSkipped)
	}
	return found, err
}

// printJobs prints list in the format of --output. complete is false if the search failed before it had found all
// jobs.
func (e *environment) printJobs(list []jobs.Job, now time.Time, complete bool) error {
	switch e.output {
	case outputJSON:
		return e.printJSON(map[string]any{"jobs": jobs.Documents(list, now), "complete": complete})
	case outputPrometheus:
		return jobs.PrintMetrics(e.stdout, list, now)
	}
	err := jobs.PrintTable(e.stdout, list, now)
	if len(list) > 0 {
		fmt.Fprintln(e.stderr, "Ages count from a run's start, and include any wait for the lease.")
	}
	jobs.PrintRerunAdvice(e.stderr, list)
	return err
}

// firstTitles joins the titles of the first ten jobs, for an error message.
func firstTitles(list []jobs.Job) string {
	const maxTitles = 10
	var titles []string
	for _, job := range list[:min(len(list), maxTitles)] {
		titles = append(titles, job.Title())
	}
	if len(list) > maxTitles {
		titles = append(titles, "and others")
	}
	return strings.Join(titles, ", ")
}
