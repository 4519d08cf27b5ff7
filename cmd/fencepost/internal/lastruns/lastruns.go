// Package lastruns interprets the records of jobs that run once, and reads and prints the last runs of one lease's
// jobs.
//
// A job's record is the key LEASE/once, or LEASE/once/JOB if the job has a name. Its value is JSON with a list of
// runs, oldest first. Each run is for a period, or for a value such as a scheduled time. It has one of three stored
// states:
//   - "trying": the run has begun, and has recorded no success. It may be running, or may have failed.
//   - "done": the run has succeeded.
//   - "started": the run has begun with --at-most-once, so it is never repeated, however it ends.
//
// A run counts if it is "done" or "started": the job is then no longer due for that period or value.
package lastruns

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"time"

	"fencepost/client"
	"fencepost/cmd/fencepost/internal/display"
	"fencepost/httpapi/wire"
)

// maxKeys is the most keys that Read lists under one prefix. If there are more, it fails.
const maxKeys = 1000

// A Run is the last recorded run of a job. Its times are in UTC and whole seconds, so that jq can parse them.
type Run struct {
	Job         string `json:"job"` // "" if the job has no name
	Key         string `json:"key"`
	State       string `json:"state"` // succeeded, running, unfinished, or (with --at-most-once) started
	Started     string `json:"started"`
	For         string `json:"for"` // the run's value, or the start of its period
	Holder      string `json:"holder"`
	Token       uint64 `json:"token"`
	LastSuccess string `json:"last_success,omitempty"` // when the last successful run started
}

// Read returns the last run of each of the lease's jobs, sorted by job. It reads only keys under the prefixes in
// readable, for which the caller has permission. After an error, it also returns the runs found so far.
func Read(ctx context.Context, c *client.Client, lease *wire.Lease, readable []string) ([]Run, error) {
	var runs []Run
	base := lease.Name + "/once"
	for _, prefix := range NarrowPrefix(base, readable) {
		err := eachKey(ctx, c, prefix, func(key *client.Key) {
			// owner is the lease in the key's name. The prefix can also match other keys, and other leases' records.
			owner, job, ok := JobOf(key)
			if !ok || owner != lease.Name {
				return
			}
			if run, ok := lastRunIn(key, lease); ok {
				run.Job = job
				runs = append(runs, run)
			}
		})
		if err != nil {
			return runs, err
		}
	}
	return runs, nil
}

// eachKey calls visit for each key under prefix, with its value. It fails if there are more than maxKeys.
func eachKey(ctx context.Context, c *client.Client, prefix string, visit func(*client.Key)) error {
	const withValues = true
	for page := (client.Page{Prefix: prefix, Limit: maxKeys}); page.Limit > 0; {
		keys, next, err := c.List(ctx, page, withValues)
		for _, key := range keys {
			visit(key)
		}
		if err != nil || next == "" {
			return err
		}
		page.After = next
		page.Limit -= max(len(keys), 1) // an empty page counts as one key, so that the loop ends
	}
	return fmt.Errorf("more than %d keys begin with %s", maxKeys, prefix)
}

// lastRunIn returns the last run in a job's record. It returns false if the key holds no such record.
func lastRunIn(key *client.Key, lease *wire.Lease) (Run, bool) {
	// Judge parses the record. v.Last is its last run, and v.State is derived from that run and the lease's holders.
	v, ok := Judge(key.Value, lease)
	if !ok {
		return Run{}, false
	}
	last := Run{
		Key: key.Key, State: string(v.State), Started: stamp(v.Last.Started), For: cmp.Or(v.Last.Value, stamp(v.Last.Period)),
		Holder: v.Last.Holder, Token: v.Last.Token,
	}
	// Judge says Failed if an unfinished run's token is not among the lease's holders. But that run may still be going:
	// the caller may not have read the lease, or may have read it before the run began. So don't call it failed.
	if v.State == Failed {
		last.State = "unfinished"
	}
	if !v.Success.IsZero() {
		last.LastSuccess = stamp(v.Success)
	}
	return last, true
}

func stamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// Print writes a table, unless there are no runs.
func Print(to io.Writer, lease string, runs []Run) error {
	rows := [][]string{{"JOB", "LAST RUN", "STARTED", "FOR", "HOLDER", "TOKEN", "LAST SUCCESS"}}
	for _, r := range runs {
		rows = append(rows, []string{
			cmp.Or(r.Job, "-"), r.State, r.Started, display.InCell(r.For), display.InCell(r.Holder), fmt.Sprint(r.Token), cmp.Or(r.LastSuccess, "-"),
		})
	}
	return display.Titled(to, "Last runs of "+lease+":", rows)
}
