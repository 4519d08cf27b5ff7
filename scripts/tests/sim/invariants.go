package sim

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/scripts/testkit/check"
)

// inspectEvery is how often each node's indexes and member list are looked at.
const inspectEvery = 20 * time.Millisecond

// invariants are Raft's. A node breaks them long before a client can see it.
type invariants struct {
	mu       sync.Mutex            // guards all
	leaders  map[uint64]*inspector // by term
	applied  map[uint64]raft.Log   // by index
	lists    int                   // that were compared
	findings []string              // the first of each process
}

func (v *invariants) verdict() *check.Verdict {
	v.mu.Lock()
	defer v.mu.Unlock()
	verdict := &check.Verdict{Name: "nodes keep the invariants of Raft", Findings: v.findings}
	verdict.CountEach([]check.Counted{{What: "leaders", N: len(v.leaders)}, {What: "applied entries", N: len(v.applied)}, {What: "member lists", N: v.lists}})
	return verdict
}

// leaderOf returns the first process that has led in a term.
func (v *invariants) leaderOf(term uint64, leader *inspector) *inspector {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.leaders[term] == nil {
		v.leaders[term] = leader
	}
	return v.leaders[term]
}

// firstApplied returns the first entry that any node has applied at the index of this one.
func (v *invariants) firstApplied(entry *raft.Log) raft.Log {
	v.mu.Lock()
	defer v.mu.Unlock()
	if _, known := v.applied[entry.Index]; !known {
		v.applied[entry.Index] = *entry
	}
	return v.applied[entry.Index]
}

func (v *invariants) countList() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.lists++
}

// An inspector is the disk of one process, through which cluster.OpenOn shows it Raft and the state machine.
type inspector struct {
	*mounted
	w     *world
	name  string
	life  context.Context
	found sync.Once

	applying   atomic.Bool        // the state machine is at an entry
	readStalls chan time.Duration // for the next reader of the log
	compact    chan struct{}      // buffer of one: see compactSoon
	snapshot   func()             // has Raft take one now
}

// find ignores what a process does after its crash.
func (in *inspector) find(format string, args ...any) {
	if !in.live() {
		return
	}
	in.found.Do(func() {
		v := &in.w.invariants
		v.mu.Lock()
		defer v.mu.Unlock()
		v.findings = append(v.findings, time.Now().Format("15:04:05.000 ")+in.name+" "+fmt.Sprintf(format, args...))
	})
}

func (in *inspector) WrapFSM(state raft.FSM) raft.FSM { return &inspectedFSM{FSM: state, in: in} }

func (in *inspector) Started(r *raft.Raft) {
	// Raft calls the filter on its main goroutine, so no term is missed, however short.
	r.RegisterObserver(raft.NewObserver(nil, false, func(o *raft.Observation) bool {
		if state, ok := o.Data.(raft.RaftState); ok && state == raft.Leader && in.live() {
			if first := in.w.invariants.leaderOf(r.CurrentTerm(), in); first != in {
				in.find("leads in term %d, as %s did", r.CurrentTerm(), first.name)
			}
			if fail := in.d.onWin.Load(); fail != nil {
				(*fail)()
			}
		}
		return false
	}))
	go in.watch(r)
	in.snapshot = func() { _ = r.Snapshot().Error() } // there may be nothing new
	if in.w.shortLogs {
		go in.compactOften()
	}
}

func (in *inspector) compactOften() {
	rng, longestPause := in.w.newRand(), 6*time.Second
	if in.w.long != nil {
		longestPause = 30 * time.Second // its log grows more slowly, and its state is larger
	}
	for in.life.Err() == nil {
		select {
		case <-time.After(between(rng, 0, longestPause)):
		case <-in.compact:
		case <-in.life.Done():
			return
		}
		in.snapshot()
	}
}

// compactSoon brings the next snapshot forward, in a world with short logs.
func (in *inspector) compactSoon() {
	select {
	case in.compact <- struct{}{}:
	default:
	}
}

// StoreLogs checks that entries fit the stored term, and follow the same entry as on all other disks.
func (in *inspector) StoreLogs(entries []*raft.Log) error {
	first, last := entries[0], entries[len(entries)-1]
	if term := in.storedTerm(); last.Term > term {
		in.find("stores entry %d of term %d while it is in term %d", last.Index, last.Term, term)
	}
	var before raft.Log
	want := in.w.written.termBefore(position{first.Index, first.Term})
	if want != 0 && in.mounted.GetLog(first.Index-1, &before) == nil && before.Term != want {
		in.find("stores entry %d behind one of term %d, and another node behind one of term %d", first.Index, before.Term, want)
	}
	return in.mounted.StoreLogs(entries)
}

// Create counts the snapshots that contradict the log.
func (in *inspector) Create(version raft.SnapshotVersion, index, term uint64, c raft.Configuration, cIndex uint64, trans raft.Transport) (raft.SnapshotSink, error) {
	if own := in.d.termAt(index); own != 0 && own != term {
		in.w.effects.count(snapshotMeetsDivergent)
	}
	return in.mounted.Create(version, index, term, c, cIndex, trans)
}

// checkSent checks that a message has nothing of a later leader's log.
func (in *inspector) checkSent(request any) {
	switch q := request.(type) {
	case *raft.AppendEntriesRequest:
		if q.PrevLogTerm > q.Term || slices.ContainsFunc(q.Entries, func(e *raft.Log) bool { return e.Term > q.Term }) {
			in.find("sends an append of term %d from the log of a later term", q.Term)
		}
	case *raft.InstallSnapshotRequest:
		if q.LastLogTerm > q.Term {
			in.find("sends a snapshot of term %d in term %d", q.LastLogTerm, q.Term)
		}
	}
}

func (in *inspector) watch(r *raft.Raft) {
	var applied uint64
	var stored storedMembers
	for ; in.life.Err() == nil && r.State() != raft.Shutdown; time.Sleep(inspectEvery) {
		now := r.AppliedIndex()
		if now < applied {
			in.find("has gone back from applied index %d to %d", applied, now)
		}
		applied = now
		in.w.invariants.countList()
		if in.checkRaft(r, &stored) == nil {
			continue
		}
		time.Sleep(time.Nanosecond) // passes only once the running handler has ended, or waits for the disk
		if err := in.checkRaft(r, &stored); err != nil && r.State() != raft.Shutdown {
			in.find("%v", err)
		}
	}
}

// storedMembers caches the last change of the members that was decoded.
type storedMembers struct {
	at      position
	servers []raft.Server
}

// checkRaft compares what Raft has in memory with the disk.
func (in *inspector) checkRaft(r *raft.Raft, cache *storedMembers) error {
	if applied, last := r.AppliedIndex(), r.LastIndex(); last < applied {
		return fmt.Errorf("has applied entry %d, and believes that its log ends at %d", applied, last)
	}
	snapshot := in.d.newestSnapshot().meta
	have := r.GetConfiguration().Configuration().Servers
	want := snapshot.Configuration.Servers
	for _, index := range slices.Backward(in.w.written.memberChanges()) {
		var entry raft.Log
		if index <= snapshot.Index || in.mounted.GetLog(index, &entry) != nil || entry.Type != raft.LogConfiguration {
			continue
		}
		at := position{index, entry.Term}
		if slices.Equal(have, want) && !in.w.written.continues(at, position{snapshot.Index, snapshot.Term}) {
			return nil // the snapshot has replaced a divergent log, which goes with the next append
		}
		if cache.at != at {
			*cache = storedMembers{at, raft.DecodeConfiguration(entry.Data).Servers}
		}
		want = cache.servers
		break
	}
	if !slices.Equal(have, want) {
		return fmt.Errorf("has the members %v, and the newest on its disk are %v", have, want)
	}
	return nil
}

// awaitApplied waits until the state machine has taken the entries that are queued for it. A Raft that
// shuts down never answers their futures, and a goroutine that waits for one keeps its whole world in memory.
func (in *inspector) awaitApplied() {
	for in.applying.Load() {
		time.Sleep(time.Millisecond)
	}
}

// inspectedFSM checks each entry that a process applies.
type inspectedFSM struct {
	raft.FSM
	in   *inspector
	last uint64
}

func (f *inspectedFSM) Apply(entry *raft.Log) any {
	f.in.applying.Store(true)
	defer f.in.applying.Store(false)
	result := f.FSM.Apply(entry)
	if result == nil || !f.in.live() { // it was not applied
		return result
	}
	if entry.Index <= f.last {
		f.in.find("has applied entry %d after entry %d", entry.Index, f.last)
	}
	f.last = entry.Index
	if long := f.in.w.long; long != nil {
		long.log.see(entry)
	}
	if first := f.in.w.invariants.firstApplied(entry); first.Term != entry.Term || !bytes.Equal(first.Data, entry.Data) {
		f.in.find("has applied an entry %d of term %d, and another node a different one of term %d", entry.Index, entry.Term, first.Term)
	}
	return result
}
