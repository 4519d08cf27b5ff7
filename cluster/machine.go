package cluster

import (
	"errors"
	"fmt"
	"io"
	"math"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"fencepost/cluster/feed"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// machine is the state machine as Raft drives it. Apply, Snapshot and Restore
// are called by Raft's state machine goroutine alone; view by anybody.
type machine struct {
	mu      sync.RWMutex // guards replica: Apply and Restore write, readers read
	replica *fsm.Replica
	decoder fsm.Decoder // only Apply uses it

	// committed is called after each entry, with its term and what it decided. mu is not held, and nobody has
	// been told of the entry yet.
	committed func(term uint64, decided []fsm.Decision)
	// waitWritten waits until an entry is in this node's own log.
	waitWritten func(index uint64) error
	// broken ends the node: it could not apply an entry, and would differ from the others.
	broken func(error)
	failed atomic.Bool

	// wake has a buffer of one and says that the next expiry is earlier than
	// the leader's timer knows, or that the clock has to be kept moving again.
	wake        chan struct{}
	nextExpiry  uint64 // as of the last Apply; only Apply uses it
	hasDeadline bool   // the same

	entries      atomic.Uint64 // applied since the node started
	lastSnapshot atomic.Uint64 // bytes of the last snapshot that was taken or restored

	restored atomic.Uint64 // snapshots, since the node started

	feed *feed.Feed // the events, for watchers

	// What every request looks at, readable without the lock.
	index atomic.Uint64                 // public, of the last entry applied
	clock atomic.Uint64                 // the cluster clock after it, in milliseconds
	nodes atomic.Pointer[[]*fsmpb.Node] // the members in name order
}

// applied is what Apply answers to the proposer.
type applied struct {
	outcome *fsmpb.Outcome
	index   uint64         // public, of the entry
	decided []fsm.Decision // of requests that had waited
}

func newMachine(committed func(uint64, []fsm.Decision), broken func(error), feed *feed.Feed) *machine {
	return &machine{
		replica: fsm.NewReplica(fsm.New()), committed: committed, broken: broken, feed: feed,
		waitWritten: func(uint64) error { return nil },
		wake:        make(chan struct{}, 1), nextExpiry: math.MaxUint64,
	}
}

func (m *machine) Apply(l *raft.Log) any {
	if l.Type != raft.LogCommand || m.failed.Load() {
		return nil
	}
	if m.waitWritten(l.Index) != nil {
		m.failed.Store(true) // the process ends
		return nil
	}
	a, err := m.apply(l)
	if err != nil {
		m.failed.Store(true)
		m.broken(fmt.Errorf("entry %d of the log cannot be applied: %w", l.Index, err))
		return nil
	}
	m.entries.Add(1)
	m.committed(l.Term, a.decided)
	return a
}

func (m *machine) apply(l *raft.Log) (applied, error) {
	c, err := m.decoder.Decode(l.Data)
	if err != nil {
		return applied{}, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	o, events, err := m.replica.Apply(l.Index, l.Term, c)
	if err != nil {
		return applied{}, err
	}
	index := m.replica.Index()
	m.noteDeadlines()
	m.index.Store(index)
	m.clock.Store(m.replica.ClockMS())
	m.feed.Append(index, l.AppendedAt, events)
	if c.GetSetNode() != nil || c.GetRemoveNode() != nil {
		m.noteNodes()
	}
	return applied{o, index, decisions(events)}, nil
}

// decisions are those that events made about requests which had waited.
func decisions(events []fsm.Event) (ds []fsm.Decision) {
	for i := range events {
		if d := events[i].Decided; d != nil {
			ds = append(ds, *d)
		}
	}
	return ds
}

func (m *machine) noteNodes() {
	nodes := m.replica.Nodes()
	m.nodes.Store(&nodes)
}

// members are the nodes of the cluster as last recorded, in name order.
func (m *machine) members() []*fsmpb.Node {
	if p := m.nodes.Load(); p != nil {
		return *p
	}
	return nil
}

// noteDeadlines wakes the leader's timer if a lease now ends earlier than it knows, or if this is
// the first deadline after a time without any.
func (m *machine) noteDeadlines() {
	next, ok := m.replica.NextExpiryMS()
	if !ok {
		next = math.MaxUint64
	}
	has := m.replica.HasDeadline()
	if next < m.nextExpiry || has && !m.hasDeadline {
		select {
		case m.wake <- struct{}{}:
		default:
		}
	}
	m.nextExpiry, m.hasDeadline = next, has
}

// view runs see on the state. see must not block, nor keep the state.
func (m *machine) view(see func(*fsm.State)) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	see(m.replica.State)
}

// tick is an entry that only moves the clock.
func (m *machine) tick() *fsmpb.Command {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.replica.Tick()
}

// Snapshot is quick: the state is copied on write (see package fsm).
//
// It fails once an entry could not be applied. Raft would count that entry as part of the snapshot,
// and a restart would continue behind it.
func (m *machine) Snapshot() (raft.FSMSnapshot, error) {
	if m.failed.Load() {
		return nil, errors.New("an entry could not be applied")
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return persisted{m.replica.Snapshot(), &m.lastSnapshot}, nil
}

func (m *machine) Restore(r io.ReadCloser) error {
	defer r.Close()
	in := &countingReader{Reader: r}
	s, err := fsm.ReadSnapshot(in)
	if errors.Is(err, fsm.ErrUnknown) { // Raft would try again for ever, or an older one
		m.failed.Store(true)
		m.broken(fmt.Errorf("a snapshot cannot be used: %w", err))
	}
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.replica = fsm.NewReplica(s)
	m.nextExpiry, m.hasDeadline = math.MaxUint64, false
	m.noteDeadlines()
	m.index.Store(s.Index())
	m.clock.Store(s.ClockMS())
	m.feed.Reset(s.Index())
	m.noteNodes()
	m.restored.Add(1)
	m.lastSnapshot.Store(in.n)
	return nil
}

type countingReader struct {
	io.Reader
	n uint64
}

func (r *countingReader) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	r.n += uint64(n)
	return n, err
}

// persisted writes a snapshot into Raft's sink, while entries go on applying.
type persisted struct {
	snapshot *fsm.Snapshot
	size     *atomic.Uint64
}

func (p persisted) Persist(sink raft.SnapshotSink) error {
	size, err := p.snapshot.WriteTo(sink)
	if err != nil {
		sink.Cancel()
		return err
	}
	p.size.Store(uint64(size))
	return sink.Close()
}

func (p persisted) Release() {}
