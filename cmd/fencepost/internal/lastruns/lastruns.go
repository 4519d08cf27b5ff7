// Package lastruns reads the last run of each once-job under a lease, from the keys NAME/once and NAME/once/JOB.
package lastruns

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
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
			if run, ok := lastIn(key, lease.Holders); ok {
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

func eachKey(ctx context.Context, c *client.Client, prefix string, see func(*client.Key)) error {
	for page := (client.Page{Prefix: prefix, Limit: maxKeys}); page.Limit > 0; {
		keys, next, err := c.List(ctx, page, true)
		for _, key := range keys {
			see(key)
		}
		if err != nil || next == "" {
			return err
		}
		page.After = next
		page.Limit -= max(len(keys), 1)
	}
	return fmt.Errorf("more than %d keys begin with %s", maxKeys, prefix)
}

// lastIn returns false if the key is no record of runs.
func lastIn(key *client.Key, holders []wire.Holder) (last Run, ok bool) {
	runs := Parse(key.Value)
	states := map[string]string{"done": "succeeded", "started": "started", "trying": "unfinished"}
	for _, r := range runs {
		last = Run{
			Key: key.Key, State: states[r.State], Started: stamp(r.Started), For: cmp.Or(r.Value, stamp(r.Period)),
			Holder: r.Holder, Token: r.Token, LastSuccess: last.LastSuccess,
		}
		if r.State == "done" {
			last.LastSuccess = last.Started
		} else if slices.ContainsFunc(holders, func(h wire.Holder) bool { return h.Token == r.Token }) {
			last.State = "running"
		}
	}
	return last, len(runs) > 0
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
