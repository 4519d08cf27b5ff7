package fsm

import (
	"strings"

	"fencepost/fsm/fsmpb"
	"fencepost/fsm/internal/table"
)

// How long records outlive what they describe, in milliseconds of cluster clock.
const (
	KeepEndedMS      = 10 * 60 * 1000 // an ended lease, and so its token
	KeepRequestMS    = 10 * 60 * 1000 // a request whose key the client chose
	KeepServerMadeMS = 30 * 1000      // a request whose key a server made, or longer: until the key expires
)

// due is an item of the trees that are ordered by a number.
type due struct {
	at    uint64
	kind  dueKind
	key   string
	token uint64 // of the holder, ticket of the waiter
}

type dueKind uint8

const (
	dueHolder    dueKind = iota // its time is over
	dueGrace                    // the same
	dueWait                     // the same
	dueLease                    // a name leaves the record
	dueTombstone                // a watermark may go
	dueGrant                    // the head of a queue can be granted
)

func dueBefore(a, b due) bool {
	if a.at != b.at {
		return a.at < b.at
	}
	if a.kind != b.kind {
		return a.kind < b.kind
	}
	if a.key != b.key {
		return a.key < b.key
	}
	return a.token < b.token
}

func newDueTree() table.Tree[due] { return table.NewTree(dueBefore) }

// State is everything that the replicas agree on.
type State struct {
	clusterID    string
	base         uint64 // public index = base + Raft's index
	index        uint64 // public index of the last entry applied
	clockMS      uint64
	floor        uint64
	restoreFloor uint64 // the index to which the newest jump led; 0 if there was none
	lastToken    uint64 // newest token ever granted
	totals       Totals

	backupSavedMS uint64 // see BackupSavedUnixMS
	format        uint32 // see Format

	leases   *table.Table[Lease]
	keys     *table.Table[Key]
	waiters  table.Tree[*Waiter] // by name and ticket
	requests table.Map[shortKey, request]
	nodes    table.Map[string, *fsmpb.Node]
	staging  *staging // nil: no backup is being restored

	// Derived from the above, and rebuilt when a snapshot is read.
	tokens          tokens                    // on record
	deadlines       deadlines                 // of live holders
	expiries        table.Tree[due]           // of graces and waits
	leaseRemovals   table.Tree[due]           // when the record of each ended lease is removed
	requestRemovals table.Tree[request]       // the remembered requests that have a time to be forgotten, earliest first
	tombstones      table.Tree[due]           // watermarks of keys without a value
	tickets         table.Map[uint64, string] // of waiters, with the lease's name
	queues          table.Map[string, queue]  // of the names that somebody waits for
	ready           table.Tree[due]           // heads that can be granted, by ticket
	held            int
	blocked         int                         // those of held that are from before the newest jump
	outsideLanes    int                         // how many requests seem to name a lane, but are not stored in its record
	uses            map[string]Use              // by principal
	principals      table.Map[string, struct{}] // the keys of uses, in order
	owners          owners
	dataBytes       uint64
	sum             uint64 // of the hashes of all records but keys; see digest.go
	keySum          uint64 // of those, as a backup has them
	ownerSum        uint64 // of what a backup leaves out of them

	// Of the entry being applied.
	events    []Event
	touched   []string // names with a queue that it changed
	openLanes bool
	encoder   *requestEncoder
}

// New is the state before the first entry.
func New() *State {
	return &State{
		leases:          newLeases(),
		keys:            newKeys(),
		waiters:         newWaiterTree(),
		requests:        table.NewMap[shortKey, request](),
		nodes:           table.NewMap[string, *fsmpb.Node](),
		tokens:          tokens{table.NewRows()},
		deadlines:       deadlines{table.NewRows()},
		expiries:        newDueTree(),
		leaseRemovals:   newDueTree(),
		requestRemovals: table.NewTree(forgottenBefore),
		tombstones:      newDueTree(),
		tickets:         table.NewMap[uint64, string](),
		queues:          table.NewMap[string, queue](),
		ready:           newDueTree(),
		uses:            map[string]Use{},
		principals:      table.NewMap[string, struct{}](),
		owners:          owners{},
		encoder:         new(requestEncoder),
	}
}

// Totals count what has happened since the cluster was made.
type Totals struct {
	Grants, Renewals, Expirations, Releases uint64
	// Refused guarded writes, by reason.
	BelowWatermark, NewerIssued, NotOnRecord, WrongLease, NotHeld, NotIssued uint64
}

// Counts say how full the state is.
type Counts struct {
	Leases    int // live and ended
	Held      int // live
	Blocked   int // those of Held that a restore or recovery has ended, and that only block their names
	Waiters   int
	Keys      int // with a value
	Records   int // keys, also those with only a watermark
	Requests  int // remembered
	DataBytes uint64
}

// Use is how much of the state is one principal's.
type Use struct {
	Leases   int // live and ended
	Requests int // remembered
}

// UseOf is what a principal uses; nothing is counted for "", which is everybody without permissions.
func (s *State) UseOf(principal string) Use { return s.uses[principal] }

// addUse adds to a principal's counts of leases and requests. Negative numbers subtract.
func (s *State) addUse(principal string, leases, requests int) {
	if principal == "" {
		return
	}
	u, known := s.uses[principal]
	if !known {
		s.principals.Set(principal, struct{}{})
	}
	u.Leases += leases
	u.Requests += requests
	s.uses[principal] = u
	if u == (Use{}) {
		delete(s.uses, principal)
		s.principals.Delete(principal)
	}
}

func (s *State) ClusterID() string { return s.clusterID }
func (s *State) Base() uint64      { return s.base }
func (s *State) Index() uint64     { return s.index }
func (s *State) ClockMS() uint64   { return s.clockMS }
func (s *State) Floor() uint64     { return s.floor }
func (s *State) LastToken() uint64 { return s.lastToken }
func (s *State) Totals() Totals    { return s.totals }

// BackupSavedUnixMS is when a client last confirmed that it had stored a backup; 0: never.
func (s *State) BackupSavedUnixMS() uint64 { return s.backupSavedMS }

// Counts says how full the state is.
func (s *State) Counts() Counts {
	return Counts{
		Leases:    s.leases.Len(),
		Held:      s.held,
		Blocked:   s.blocked,
		Waiters:   s.waiters.Len(),
		Keys:      s.keys.Len() - s.tombstones.Len(),
		Records:   s.keys.Len(),
		Requests:  s.requests.Len(),
		DataBytes: s.dataBytes,
	}
}

// Lease is the lease of that name, live or ended and on record. The caller
// must not change it. One from before a restore is shown as the grace that it is.
func (s *State) Lease(name string) (*Lease, bool) {
	l, ok := s.leases.Get(name)
	if ok {
		l = s.asGrace(l)
	}
	return l, ok
}

// LastHolder is who was granted the lease last, live or not, if its token can still write; else nil.
func (s *State) LastHolder(name string) *Holder {
	l, ok := s.leases.Get(name)
	if !ok {
		return nil
	}
	return s.writer(l.LastToken).holder
}

// LeaseOf is the lease that a token on record is of; "": the token is not on record.
func (s *State) LeaseOf(token uint64) string {
	name, _ := s.tokens.Get(token)
	return name
}

// HolderOf is who was granted a token that LeaseOf knows, even if the token can't write any more; "": unknown.
func (s *State) HolderOf(token uint64) string {
	if l, ok := s.leases.Get(s.LeaseOf(token)); ok {
		return l.holderOf(token)
	}
	return ""
}

// Key is the record of that key, which may be only a watermark. The caller
// must not change it.
func (s *State) Key(key string) (*Key, bool) { return s.keys.Get(key) }

// Leases lists those whose name has the prefix and comes after "after", in
// name order, at most limit. more says that others follow.
func (s *State) Leases(prefix, after string, limit int) (page []*Lease, more bool) {
	page, more = scan(s.leases, prefix, after, limit, func(*Lease) bool { return true })
	for i, l := range page {
		page[i] = s.asGrace(l)
	}
	return page, more
}

// Keys lists those that have a value, as Leases does.
func (s *State) Keys(prefix, after string, limit int) (page []*Key, more bool) {
	return scan(s.keys, prefix, after, limit, func(k *Key) bool { return k.Present })
}

// Nodes lists the members in name order. The caller must not change them.
func (s *State) Nodes() []*fsmpb.Node { return s.nodes.Values() }

// Node is the member of that name.
func (s *State) Node(name string) (*fsmpb.Node, bool) { return s.nodes.Get(name) }

// scan returns a page of the records of t, as Leases describes it. It skips records for which include returns false.
func scan[T any](t *table.Table[T], prefix, after string, limit int, include func(*T) bool) (page []*T, more bool) {
	start := prefix
	if after != "" && after >= start {
		start = after + "\x00"
	}
	t.Ascend(start, func(name string, v *T) bool {
		if !strings.HasPrefix(name, prefix) {
			return false
		}
		if !include(v) {
			return true
		}
		if len(page) == limit {
			more = true
			return false
		}
		page = append(page, v)
		return true
	})
	return page, more
}

// setLease is the only way a lease enters the state; it keeps every index of
// it. Nil removes the name.
func (s *State) setLease(name string, l *Lease) {
	var before, after []*Holder
	if old, ok := s.leases.Get(name); ok {
		before = old.Holders
		s.unindexLease(old)
	}
	s.leases.Set(name, l)
	if l != nil {
		after = l.Holders
	}
	s.reindexHolders(before, after)
	if l != nil {
		// This must follow reindexHolders, which deletes the token of a removed holder from the index. If that holder
		// has expired and its token stays on record, indexLease adds the token again.
		s.indexLease(l)
	}
	s.touch(name)
}

// replaceHolder stores a renewed holder. Renewals are the most common change, so they skip most of the work of
// setLease. That is safe because a renewal changes only the holder's TTL, deadline and number of renewals, on which no
// index but deadlines depends.
func (s *State) replaceHolder(l *Lease, old, renewed *Holder) {
	s.leases.Set(l.Name, l.withReplacedHolder(renewed))
	s.reindexRenewal(old, renewed)
}

// reindexRenewal updates the state digest and the deadlines for a renewed holder.
func (s *State) reindexRenewal(old, renewed *Holder) {
	s.sum += renewed.digest() - old.digest()
	s.deadlines.Delete(old)
	s.deadlines.Set(renewed)
}

// indexLease adds a lease to the indexes, the counters and the state digest. reindexHolders does so for its holders.
func (s *State) indexLease(l *Lease) {
	s.sum += l.digest()
	s.addUse(l.principal(), 1, 0) // one more lease, and no more requests
	if l.GraceUntilMS != 0 {
		s.expiries.Set(due{at: l.GraceUntilMS, kind: dueGrace, key: l.Name})
	}
	if l.HasHolders() {
		s.held++
		if s.before(l.firstToken()) {
			s.blocked++
		}
	} else {
		s.leaseRemovals.Set(due{at: l.goneMS, kind: dueLease, key: l.Name}) // goneMS is when to remove it
	}
	if l.formerOnRecord() {
		s.tokens.Set(l.former.Token, l.Name)
	}
}

// unindexLease undoes indexLease.
func (s *State) unindexLease(l *Lease) {
	s.sum -= l.digest()
	s.addUse(l.principal(), -1, 0)
	if l.GraceUntilMS != 0 {
		s.expiries.Delete(due{at: l.GraceUntilMS, kind: dueGrace, key: l.Name})
	}
	if l.HasHolders() {
		s.held--
		if s.before(l.firstToken()) {
			s.blocked--
		}
	} else {
		s.leaseRemovals.Delete(due{at: l.goneMS, kind: dueLease, key: l.Name})
	}
	if l.formerOnRecord() {
		s.tokens.Delete(l.former.Token)
	}
}

// reindexHolders updates the indexes and the state digest when the holders of a lease change. Both lists are in token
// order, so it walks them together. An unchanged holder is the same pointer in both.
func (s *State) reindexHolders(before, after []*Holder) {
	for len(before) > 0 || len(after) > 0 {
		switch {
		case len(after) > 0 && (len(before) == 0 || after[0].Token < before[0].Token):
			h := after[0]
			s.sum += h.digest()
			s.tokens.Set(h.Token, h.Lease)
			s.deadlines.Set(h)
			after = after[1:]
		case len(after) == 0 || before[0].Token < after[0].Token:
			h := before[0]
			s.sum -= h.digest()
			s.tokens.Delete(h.Token)
			s.deadlines.Delete(h)
			before = before[1:]
		default:
			if old, updated := before[0], after[0]; old != updated {
				s.reindexRenewal(old, updated)
			}
			before, after = before[1:], after[1:]
		}
	}
}

// setKey is the only way a key enters the state. Nil removes it, watermark and
// all, which only the floor allows (P5).
func (s *State) setKey(key string, k *Key) {
	old, _ := s.keys.Get(key)
	s.replaceKey(key, old, k)
}

// replaceKey is setKey for a caller that has read the old record already; nil: there was none.
func (s *State) replaceKey(key string, old, k *Key) {
	s.keys.Set(key, k)
	s.owners.replace(old, k)
	if old != nil {
		s.keySum -= old.digest()
		s.ownerSum -= old.ownerDigest()
		s.dataBytes -= old.bytes()
		if !old.Present {
			// old was a tombstone. removalFloor is the value that the floor must reach before it can be removed.
			s.tombstones.Delete(due{at: old.removalFloor(), kind: dueTombstone, key: key})
		}
	}
	if k == nil {
		return
	}
	s.keySum += k.digest()
	s.ownerSum += k.ownerDigest()
	s.dataBytes += k.bytes()
	if !k.Present {
		s.tombstones.Set(due{at: k.removalFloor(), kind: dueTombstone, key: key})
	}
}

// raiseFloor follows the oldest token on record. Tokens leave the record or
// join it at the top, so the floor never falls (P5).
func (s *State) raiseFloor() {
	floor := s.lastToken
	// Look only at the first token. Skip those from before the newest jump, which are still indexed but not on record.
	s.tokens.Ascend(s.restoreFloor+1, func(oldest uint64, _ string) bool {
		floor = oldest - 1
		return false
	})
	s.floor = max(s.floor, floor)
}
