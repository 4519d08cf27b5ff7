// Package lastruns judges the records of once-jobs, which are the keys NAME/once and NAME/once/JOB, and reads those of one lease.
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

// maxKeys is after how many keys of one prefix Read stops.
const maxKeys = 1000

// A Run is the last recorded run of a job. Its times are in UTC and whole seconds, which jq can read.
type Run struct {
	Job         string `json:"job"` // "" for the job without a name
	Key         string `json:"key"`
	State       string `json:"state"` // succeeded, running, unfinished, or with --at-most-once started
	Started     string `json:"started"`
	For         string `json:"for"` // its value, or the start of its period
	Holder      string `json:"holder"`
	Token       uint64 `json:"token"`
	LastSuccess string `json:"last_success,omitempty"` // when the last run that succeeded has started
}

// Read returns the runs whose keys begin with any of the readable prefixes, sorted by job.
// With an error, it returns those that it has found.
func Read(ctx context.Context, c *client.Client, lease *wire.Lease, readable []string) ([]Run, error) {
	var runs []Run
	base := lease.Name + "/once"
	for _, prefix := range Within(base, readable) {
		err := eachKey(ctx, c, prefix, func(key *client.Key) {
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
	for page := (client.Page{Prefix: prefix, Limit: maxKeys}); page.Limit > 0; {
		keys, next, err := c.List(ctx, page, true)
		for _, key := range keys {
			visit(key)
		}
		if err != nil || next == "" {
			return err
		}
		page.After = next
		page.Limit -= max(len(keys), 1)
	}
	return fmt.Errorf("more than %d keys begin with %s", maxKeys, prefix)
}

// lastRunIn returns the last run in a job's record. It returns false if the key holds no such record.
func lastRunIn(key *client.Key, lease *wire.Lease) (Run, bool) {
	v, ok := Judge(key.Value, lease)
	if !ok {
		return Run{}, false
	}
	last := Run{
		Key: key.Key, State: string(v.State), Started: stamp(v.Last.Started), For: cmp.Or(v.Last.Value, stamp(v.Last.Period)),
		Holder: v.Last.Holder, Token: v.Last.Token,
	}
	if v.State == Failed { // the caller may not have read the lease, or has read it before the run began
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
