// Package machine puts the state machine of package fsm under Raft, and lets others read it meanwhile.
package machine

import (
	"errors"
	"fmt"
	"io"
	"math"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"fencepost/cluster/feed"
	"fencepost/cluster/internal/await"
	"fencepost/cluster/internal/history"
	"fencepost/cluster/internal/leasetime"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// Machine is the state machine as Raft drives it. Apply, Snapshot and Restore
// are called by Raft's state machine goroutine alone; View by anybody.
type Machine struct {
	mu      sync.RWMutex // guards replica: Apply and Restore write, readers read
	replica *fsm.Replica
	decoder fsm.Decoder // only Apply uses it

	// committed is called after each entry, with its term and its grant, if that has an idempotency key.
	// mu is held, so that nobody knows of the entry yet. It must not block, nor use the Machine.
	// It reports whether this node has led in that term since it started.
	committed func(term uint64, grant *Grant) (led bool)
	// WaitWritten waits until a committed entry is on a majority's disks.
	WaitWritten func(index uint64) error
	// broken ends the node: it could not apply an entry, and would differ from the others.
	broken func(error)
	Failed atomic.Bool

	// Wake has a buffer of one and says that the next expiry is earlier than
	// the leader's timer knows, or that the clock has to be kept moving again.
	Wake        chan struct{}
	nextExpiry  uint64 // as of the last Apply; only Apply uses it
	hasDeadline bool   // the same

	Entries      atomic.Uint64 // applied since the node started
	LastSnapshot atomic.Uint64 // bytes of the last snapshot that was taken or restored

	Restored atomic.Uint64 // snapshots, since the node started

	Feed    *feed.Feed // the events, for watchers
	History *history.Store
	Times   *leasetime.Meter // of waiting and holding

	// What every request looks at, readable without the lock.
	Index atomic.Uint64                 // public, of the last entry applied
	Clock atomic.Uint64                 // the cluster clock after it, in milliseconds
	nodes atomic.Pointer[[]*fsmpb.Node] // the members in name order
}

// Applied is what Apply answers to the proposer.
type Applied struct {
	Outcome *fsmpb.Outcome
	Index   uint64         // public, of the entry
	Decided []fsm.Decision // of requests that had waited
}

// A Grant is the lease that an entry has granted.
type Grant struct {
	Cancel *fsmpb.Cancel // the command that would end it
	Token  uint64
	Waited bool // it went to the head of a queue
}

func New(committed func(uint64, *Grant) bool, broken func(error), feed *feed.Feed, past *history.Store) *Machine {
	return &Machine{
		replica: fsm.NewReplica(fsm.New()), committed: committed, broken: broken, Feed: feed, History: past, Times: leasetime.New(),
		WaitWritten: func(uint64) error { return nil },
		Wake:        make(chan struct{}, 1), nextExpiry: math.MaxUint64,
	}
}

func (m *Machine) Apply(l *raft.Log) any {
	if l.Type != raft.LogCommand || m.Failed.Load() {
		return nil
	}
	if m.WaitWritten(l.Index) != nil {
		m.Failed.Store(true) // the process ends
		return nil
	}
	a, err := m.apply(l)
	if err != nil {
		m.Failed.Store(true)
		m.broken(fmt.Errorf("entry %d of the log cannot be applied: %w", l.Index, err))
		return nil
	}
	m.Entries.Add(1)
	return a
}

func (m *Machine) apply(l *raft.Log) (Applied, error) {
	c, err := m.decoder.Decode(l.Data)
	if err != nil {
		return Applied{}, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	o, events, err := m.replica.Apply(l.Index, l.Term, c)
	if err != nil {
		return Applied{}, err
	}
	index := m.replica.Index()
	decided := decisions(events)
	led := m.committed(l.Term, grantOf(index, c, o, decided))
	m.Times.Record(index, m.replica.ClockMS(), events, led)
	m.noteDeadlines()
	m.Index.Store(index)
	m.Clock.Store(m.replica.ClockMS())
	m.History.Explain(m.replica.State, c, events)
	m.History.Record(index, l.AppendedAt, events)
	m.Feed.Append(index, l.AppendedAt, events)
	if c.GetSetNode() != nil || c.GetRemoveNode() != nil {
		m.nodes.Store(new(m.replica.Nodes()))
	}
	return Applied{o, index, decided}, nil
}

// grantOf returns what the entry at index has granted to a request with an idempotency key, or nil.
// An entry grants at most one lease (P2). A repeated acquire has the token of an earlier entry.
func grantOf(index uint64, c *fsmpb.Command, o *fsmpb.Outcome, decided []fsm.Decision) *Grant {
	for _, d := range decided {
		if d.Outcome.Code == fsmpb.Code_CODE_OK {
			return &Grant{Cancel: d.Cancel(), Token: index, Waited: true}
		}
	}
	a := c.GetAcquire()
	if a.GetRequest() == nil || o.Code != fsmpb.Code_CODE_OK || o.Token != index {
		return nil
	}
	return &Grant{Cancel: &fsmpb.Cancel{Name: a.Name, Principal: a.Principal, Request: a.Request}, Token: index}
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

// Members are the nodes of the cluster as last recorded, in name order.
func (m *Machine) Members() []*fsmpb.Node {
	if p := m.nodes.Load(); p != nil {
		return *p
	}
	return nil
}

// Member is the one with this Raft id; nil: none.
func (m *Machine) Member(id string) *fsmpb.Node {
	for _, n := range m.Members() {
		if n.Id == id {
			return n
		}
	}
	return nil
}

// noteDeadlines wakes the leader's timer if a lease now ends earlier than it knows, or if this is
// the first deadline after a time without any.
func (m *Machine) noteDeadlines() {
	next, ok := m.replica.NextExpiryMS()
	if !ok {
		next = math.MaxUint64
	}
	has := m.replica.HasDeadline()
	if next < m.nextExpiry || has && !m.hasDeadline {
		await.Signal(m.Wake)
	}
	m.nextExpiry, m.hasDeadline = next, has
}

// View calls visit with the state, under the read lock. visit must not block, or keep the state after it returns.
func (m *Machine) View(visit func(*fsm.State)) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	visit(m.replica.State)
}

// ViewExclusive is like View, but holds the write lock, as a caller needs to take a snapshot of the state.
func (m *Machine) ViewExclusive(visit func(*fsm.State)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	visit(m.replica.State)
}

// Tick is an entry that only moves the clock.
func (m *Machine) Tick() *fsmpb.Command {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.replica.Tick()
}

// Snapshot is quick: the state is copied on write (see package fsm).
//
// It fails once an entry could not be applied. Raft would count that entry as part of the snapshot,
// and a restart would continue behind it.
func (m *Machine) Snapshot() (raft.FSMSnapshot, error) {
	if m.Failed.Load() {
		return nil, errors.New("an entry could not be applied")
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return pendingSnapshot{m.replica.Snapshot(), &m.LastSnapshot, m.History}, nil
}

func (m *Machine) Restore(r io.ReadCloser) error {
	defer r.Close()
	in := &countingReader{Reader: r}
	s, err := fsm.ReadSnapshot(in)
	// The snapshot has something that this version doesn't know. The node must exit: after a mere error, Raft would
	// retry for ever, or load an older snapshot.
	if errors.Is(err, fsm.ErrUnsupported) {
		m.Failed.Store(true)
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
	m.Index.Store(s.Index())
	m.Clock.Store(s.ClockMS())
	m.Feed.Reset(s.Index())
	m.History.Skip(s.Index())
	m.Times.Forget()
	m.nodes.Store(new(m.replica.Nodes()))
	m.Restored.Add(1)
	m.LastSnapshot.Store(in.n)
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

// pendingSnapshot implements raft.FSMSnapshot. It writes a view of the state while further entries are applied.
type pendingSnapshot struct {
	snapshot *fsm.Snapshot
	size     *atomic.Uint64
	history  *history.Store
}

func (p pendingSnapshot) Persist(sink raft.SnapshotSink) error {
	size, err := p.snapshot.WriteTo(sink)
	if err != nil {
		sink.Cancel()
		return err
	}
	p.size.Store(uint64(size))
	p.history.Sync() // after a restart, entries up to the snapshot are not applied again
	return sink.Close()
}

func (p pendingSnapshot) Release() {}
