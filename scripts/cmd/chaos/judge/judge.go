//go:build linux

// Package judge gives the verdicts on a chaos run. It asks the checkers of scripts/testkit/check about safety,
// measures outages, and checks that a healthy majority commits.
package judge

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"fencepost/scripts/cmd/chaos/testbed"
	"fencepost/scripts/testkit/check"
	"fencepost/scripts/testkit/check/linear"
	"fencepost/scripts/testkit/check/replay"
)

// Evidence is what a run leaves to be judged.
type Evidence struct {
	History *check.History
	Entries map[string][]check.Entry // of each node, by its name
	Hits    []Hit
	Healing []string // what was late or failed after a heal
	Ended   []string // nodes that ended by themselves
	Calls   int      // of workers
	Failed  []string // those that got no answer
	Kept    int      // leases that workers had the client renew
	Lost    []string // those that were lost
	Dir     string   // for what a judge has to show

	Loaded       testbed.Span // from the first acknowledgement to the end of the load
	FirstRestore int64        // see testbed.Cluster
}

// Verdicts asks all judges.
func Verdicts(e *Evidence, bound time.Duration) []*check.Verdict {
	all := []*check.Verdict{
		landed(e.Hits),
		served(e.History, e.Hits, bound),
		{Name: "service came back after each fault", Findings: e.Healing, Note: fmt.Sprintf("%d times", len(e.Hits))},
		{Name: "no node ended by itself", Findings: e.Ended, Note: fmt.Sprintf("%d nodes", len(e.Entries))},
	}
	return append(all, log(e)...)
}

// Committed is the longest log, up to where a majority has it: the rest may never have been
// committed.
func Committed(logs map[string][]check.Entry) []check.Entry {
	var longest []check.Entry
	var ends []uint64
	for _, entries := range logs {
		if len(entries) > len(longest) {
			longest = entries
		}
		if n := len(entries); n > 0 {
			ends = append(ends, entries[n-1].Index)
		}
	}
	slices.Sort(ends)
	if len(ends) < testbed.Quorum(len(logs)) {
		return nil
	}
	last := ends[len(ends)-testbed.Quorum(len(logs))]
	return slices.DeleteFunc(slices.Clone(longest), func(e check.Entry) bool { return e.Index > last })
}

// until are the exchanges as they stood at an instant: later answers have not come yet.
func until(h *check.History, at int64) *check.History {
	before := new(check.History)
	for _, x := range h.Exchanges {
		if x.Start >= at {
			continue
		}
		if x.End >= at {
			open := *x
			open.End, open.Status, open.Index, open.Node, open.Told, open.Answer = 0, 0, 0, "", nil, nil
			x = &open
		}
		before.Exchanges = append(before.Exchanges, x)
	}
	return before
}

// log asks the judges of package check. Package linear knows no restores, so it gets the
// history before the first one.
func log(e *Evidence) []*check.Verdict {
	unrestored := e.History
	if e.FirstRestore != 0 {
		unrestored = until(e.History, e.FirstRestore)
	}
	all := append(replay.Judge(e.History, Committed(e.Entries)), replay.Agreement(e.Entries), linear.Judge(unrestored, e.Dir))
	for _, v := range all {
		if v.Name != replay.Surplus { // all may have been taken
			v.DemandEvidence()
		}
	}
	return all
}

// DumpBound is how long a dump may take.
const DumpBound = 2 * time.Minute

// Dump reads the log of a node that has stopped.
func Dump(ctx context.Context, bin string, n *testbed.Node) ([]check.Entry, error) {
	path := filepath.Join(filepath.Dir(n.Log), n.Name+".entries")
	f, err := os.Create(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	cmd := exec.CommandContext(ctx, bin, "debug", "log", "--data-dir", n.Dir, "-o", "json")
	cmd.Stdout, cmd.Stderr = f, os.Stderr
	if err := cmd.Run(); err != nil {
		return nil, fmt.Errorf("log of %s: %w", n.Name, err)
	}
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}
	entries, err := check.ReadEntries(f)
	if err != nil {
		return nil, fmt.Errorf("log of %s: %w", n.Name, err)
	}
	return entries, nil
}

// A Hit is a landing that is over, as the judges see it. Instants are of the
// recorder's clock.
type Hit struct {
	Nemesis  string `json:"nemesis"`
	What     string `json:"what"`
	At       int64  `json:"at"`
	Healed   int64  `json:"healed"`
	Evidence string `json:"evidence,omitempty"`
	Missed   string `json:"missed,omitempty"` // why it counts as not landed
}
