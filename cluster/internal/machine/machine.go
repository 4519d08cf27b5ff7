// Package machine adapts the state machine of package fsm to Raft, and lets other goroutines read the state safely.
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

// Machine implements raft.FSM. It applies entries to the state, and passes their events on to watchers, the history and
// the metrics. Only Raft's state machine goroutine calls Apply, Snapshot and Restore. Any goroutine may call View.
type Machine struct {
	mu      sync.RWMutex // guards replica
	replica *fsm.Replica // the state, with a check that it has not diverged from the leader's
	decoder fsm.Decoder  // only Apply uses it

	// committed is called after each entry is applied, with the entry's term. If the entry granted a lease to a request
	// with an idempotency key, it also gets that grant, and otherwise nil. It reports whether this process has been the
	// leader of that term.
	//
	// mu is held during the call, so no reader knows of the entry yet. committed must not block or use the Machine.
	committed func(term uint64, grant *Grant) (led bool)
	// WaitWritten waits until a committed entry is on a majority's disks. Raft may count an entry as committed before
	// that, because the leader writes its own log in the background. The default, which the node replaces, doesn't
	// wait.
	WaitWritten func(index uint64) error
	// fatal makes the node exit. It is called if an entry or snapshot can't be applied, so the state would diverge.
	fatal  func(error)
	Failed atomic.Bool // set after such a failure, or one of WaitWritten; no further entry is applied

	// Wake signals the leader's timer, which proposes the entries that expire leases and move the cluster clock. It is
	// signalled when the next expiry has moved earlier, or when something has a deadline after a time without any. It
	// has a buffer of one.
	Wake        chan struct{}
	nextExpiry  uint64 // as of the last entry, or MaxUint64 if nothing expires; only Apply and Restore use it
	hasDeadline bool   // whether anything had a deadline then; only Apply and Restore use it

	AppliedEntries    atomic.Uint64 // how many entries were applied since the node started
	AppliedTerm       atomic.Uint64 // the term of the last applied command
	LastSnapshotBytes atomic.Uint64 // the size of the last Raft snapshot that was taken or loaded

	SnapshotsLoaded atomic.Uint64 // how many Raft snapshots were loaded since the node started

	Feed       *feed.Feed       // the events, for watchers
	History    *history.Store   // records on disk who held each lease, and which writes were refused
	LeaseTimes *leasetime.Meter // measures how long leases are waited for and held

	// Copies of the parts of the state that every request needs, readable without the lock.
	Index atomic.Uint64                 // the last applied entry's public index (Raft's index plus an offset from restores)
	Clock atomic.Uint64                 // the cluster clock after it, in milliseconds
	nodes atomic.Pointer[[]*fsmpb.Node] // the members in name order
}

// Applied is the result of Apply, which Raft returns to the goroutine that proposed the entry.
type Applied struct {
	Outcome *fsmpb.Outcome
	Index   uint64         // the entry's public index
	Decided []fsm.Decision // the outcomes that the entry gave to acquires that had waited in a queue
}

// A Grant is the lease that an entry has granted.
type Grant struct {
	Cancel *fsmpb.Cancel // the command that would take the grant back
	Token  uint64
	Waited bool // the lease went to a waiter from the queue
}

// New returns a Machine with an empty state. The fields of Machine explain committed and fatal.
func New(committed func(uint64, *Grant) bool, fatal func(error), feed *feed.Feed, past *history.Store) *Machine {
	return &Machine{
		replica: fsm.NewReplica(fsm.New()), committed: committed, fatal: fatal, Feed: feed, History: past, LeaseTimes: leasetime.New(),
		WaitWritten: func(uint64) error { return nil },
		Wake:        make(chan struct{}, 1), nextExpiry: math.MaxUint64,
	}
}

// Apply applies a committed entry and returns an Applied. It returns nil if the entry is no command, or after a failure.
func (m *Machine) Apply(l *raft.Log) any {
	if l.Type != raft.LogCommand || m.Failed.Load() {
		return nil
	}
	if m.WaitWritten(l.Index) != nil {
		m.Failed.Store(true) // the process is about to exit
		return nil
	}
	a, err := m.apply(l)
	if err != nil {
		m.Failed.Store(true)
		m.fatal(fmt.Errorf("entry %d of the log cannot be applied: %w", l.Index, err))
		return nil
	}
	m.AppliedEntries.Add(1)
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
	m.AppliedTerm.Store(l.Term)
	led := m.committed(l.Term, grantOf(index, c, o, decided))
	m.LeaseTimes.Record(index, m.replica.ClockMS(), events, led)
	m.noteDeadlines()
	m.Index.Store(index)
	m.Clock.Store(m.replica.ClockMS())
	m.History.Explain(m.replica.State, c, events) // completes the events, so it must come before their two uses below
	m.History.Record(index, l.AppendedAt, events)
	m.Feed.Append(index, l.AppendedAt, events)
	if c.GetSetNode() != nil || c.GetRemoveNode() != nil {
		m.nodes.Store(new(m.replica.Nodes()))
	}
	return Applied{o, index, decided}, nil
}

// grantOf returns what the entry at index has granted to a request with an idempotency key, or nil. c is the entry's
// command, and o its outcome. An entry grants at most one lease (P2): to a waiter, or to its own acquire.
func grantOf(index uint64, c *fsmpb.Command, o *fsmpb.Outcome, decided []fsm.Decision) *Grant {
	for _, d := range decided {
		if d.Outcome.Code == fsmpb.Code_CODE_OK {
			return &Grant{Cancel: d.Cancel(), Token: index, Waited: true}
		}
	}
	a := c.GetAcquire()
	if a.GetRequest() == nil || o.Code != fsmpb.Code_CODE_OK {
		return nil
	}
	if isRetry := o.Token != index; isRetry { // it succeeds with the token of an earlier entry
		return nil
	}
	return &Grant{Cancel: &fsmpb.Cancel{Name: a.Name, Principal: a.Principal, Request: a.Request}, Token: index}
}

// decisions returns the outcomes that the events gave to acquires that had waited in a queue.
func decisions(events []fsm.Event) (ds []fsm.Decision) {
	for i := range events {
		if d := events[i].Decided; d != nil {
			ds = append(ds, *d)
		}
	}
	return ds
}

// Members returns the member records of the state, in name order.
func (m *Machine) Members() []*fsmpb.Node {
	if p := m.nodes.Load(); p != nil {
		return *p
	}
	return nil
}

// Member returns the member record with this Raft id, or nil.
func (m *Machine) Member(id string) *fsmpb.Node {
	for _, n := range m.Members() {
		if n.Id == id {
			return n
		}
	}
	return nil
}

// noteDeadlines wakes the leader's timer if the next expiry has moved earlier, or if there is a deadline after a time
// without any.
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

// Tick returns a command that only advances the cluster clock.
func (m *Machine) Tick() *fsmpb.Command {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.replica.Tick()
}

// Snapshot begins a Raft snapshot. It is quick, because it takes only a copy-on-write view of the state, which Raft
// writes out later with Persist.
//
// It fails once an entry could not be applied. Raft would count that entry as part of the snapshot, and a restart would
// continue after it.
func (m *Machine) Snapshot() (raft.FSMSnapshot, error) {
	if m.Failed.Load() {
		return nil, errors.New("an entry could not be applied")
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return pendingSnapshot{m.replica.Snapshot(), &m.LastSnapshotBytes, m.History}, nil
}

// Restore replaces the state with that of a Raft snapshot.
func (m *Machine) Restore(r io.ReadCloser) error {
	defer r.Close()
	in := &countingReader{Reader: r}
	s, err := fsm.ReadSnapshot(in)
	// The snapshot has something that this version doesn't know. The node must exit: after a mere error, Raft would
	// retry for ever, or load an older snapshot.
	if errors.Is(err, fsm.ErrUnsupported) {
		m.Failed.Store(true)
		m.fatal(fmt.Errorf("a snapshot cannot be used: %w", err))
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
	// The entries up to the snapshot were skipped, so the watchers, the history and the metrics have missed their
	// events.
	m.Feed.Reset(s.Index())
	m.History.Skip(s.Index())
	m.LeaseTimes.Forget()
	m.nodes.Store(new(m.replica.Nodes()))
	m.SnapshotsLoaded.Add(1)
	m.LastSnapshotBytes.Store(in.n)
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
	size     *atomic.Uint64 // Persist stores the snapshot's size here; it points to Machine.LastSnapshotBytes
	history  *history.Store
}

func (p pendingSnapshot) Persist(sink raft.SnapshotSink) error {
	size, err := p.snapshot.WriteTo(sink)
	if err != nil {
		sink.Cancel()
		return err
	}
	p.size.Store(uint64(size))
	// Make the history durable first. After a restart, the entries up to the snapshot are not applied again, so history
	// records that a crash has lost could not be made again.
	p.history.Sync()
	return sink.Close()
}

func (p pendingSnapshot) Release() {}

// HasRecord reports whether the state has a member record equal to want.
func (m *Machine) HasRecord(want *fsmpb.Node) bool {
	var record *fsmpb.Node
	m.View(func(s *fsm.State) { record, _ = s.Node(want.Name) })
	return record != nil && record.Id == want.Id && record.RaftAddr == want.RaftAddr && record.HttpAddr == want.HttpAddr &&
		record.Voter == want.Voter && record.Version == want.Version && record.Understands == want.Understands
}
