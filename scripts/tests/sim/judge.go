package sim

import (
	"fmt"

	"github.com/hashicorp/raft"

	"fencepost/fsm"
	"fencepost/scripts/testkit/check"
	"fencepost/scripts/testkit/check/linear"
	"fencepost/scripts/testkit/check/replay"
)

// entries are the committed entries up to one of Raft's indexes, which the nodes have applied.
func (w *world) entries(upTo uint64) (all []check.Entry) {
	last := position{index: upTo}
	for _, h := range w.hosts {
		last.term = max(last.term, h.disk.termAt(upTo))
	}
	log, err := w.written.upTo(last)
	w.must(err)
	numbers := &numbering{fsm.New()}
	for _, entry := range log {
		i := entry.Index
		e := check.Entry{Term: entry.Term}
		if entry.Type == raft.LogCommand {
			c, err := fsm.Decode(entry.Data)
			if err != nil {
				w.wrong.add(fmt.Sprintf("entry %d cannot be read: %v", i, err))
				return all
			}
			e.Command = c
			w.restored = w.restored || c.GetRestoreCommit().GetRequest() != nil // the first jump has no request
		}
		var err error
		if e.Index, err = numbers.of(i, entry.Term, e.Command); err != nil {
			w.wrong.add(fmt.Sprintf("entry %d cannot be applied: %v", i, err))
			return all
		}
		all = append(all, e)
	}
	return all
}

// seen is what was asserted while the world ran.
func (w *world) seen(digests map[string]uint64) []*check.Verdict {
	p14 := &check.Verdict{Name: "P14 replicas are equal", Note: fmt.Sprintf("%d nodes", len(digests))}
	for name, d := range digests {
		if d != digests[w.hosts[0].name] {
			p14.Findings = append(p14.Findings, fmt.Sprintf("%s has digest %x, %s %x", name, d, w.hosts[0].name, digests[w.hosts[0].name]))
		}
	}
	live := &check.Verdict{Name: "all is well while it runs, and again after it has healed", Findings: w.wrong.all}
	one := &check.Verdict{Name: "P3, P7 one client at a time believes in a lease", Findings: w.beliefs.wrong.all, Note: fmt.Sprintf("%d leases", w.beliefs.count)}
	if w.beliefs.count == 0 {
		one.Findings = append(one.Findings, "no lease was acquired")
	}
	return []*check.Verdict{live, one, p14}
}

// judge gives the evidence to the checkers. Package linear knows no restores.
func (w *world) judge(r *Report) []*check.Verdict {
	all := append(replay.Judge(r.History, r.Log), sharing(r.Log), formatRecorded(r.Log), w.jumpsFirst(r.Log), check.WaysIn(r.History))
	if w.restored {
		return all
	}
	return append(all, linear.Judge(r.History, w.opts.Dir))
}

// sharing demands that the load has made use of what saves memory and entries, or the checks say nothing about it.
func sharing(log []check.Entry) *check.Verdict {
	var lanes, releases int
	for _, e := range log {
		if e.Command.GetOpenLanes() {
			lanes++
		}
		if len(e.Command.GetReleases().GetReleases()) > 1 {
			releases++
		}
	}
	v := &check.Verdict{Name: "requests share records and entries"}
	v.CountEach([]check.Counted{{What: "entries with requests in lanes", N: lanes}, {What: "entries of several releases", N: releases}})
	return v
}

// formatRecorded demands that the cluster has recorded the newest log format, once its members have registered.
func formatRecorded(log []check.Entry) *check.Verdict {
	v := &check.Verdict{Name: "P14 the cluster records its log format"}
	for _, e := range log {
		if e.Command.GetUseFormat().GetFormat() == fsm.Understands {
			v.Note = fmt.Sprintf("in entry %d", e.Index)
			return v
		}
	}
	v.Find("no entry records format %d", fsm.Understands)
	return v
}
