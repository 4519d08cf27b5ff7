package fsm

import (
	"strings"

	"fencepost/fsm/fsmpb"
	"fencepost/fsm/internal/table"
)

// This file defines the State, the methods that read it, and the setters that keep its indexes up to date when a lease
// or key changes. The package comment defines "on record", "floor", "jump" and "tombstone".

// How long the state keeps records that are no longer active, in milliseconds of cluster time.
const (
	KeepEndedMS       = 10 * 60 * 1000 // the record of an ended lease; also how long an expired token stays on record
	KeepRequestMS     = 10 * 60 * 1000 // a remembered request with a client-chosen idempotency key
	KeepExpiringKeyMS = 30 * 1000      // a request with an expiring idempotency key; longer if the key is still valid
)

// A due is a piece of pending work for the Advance command, such as a holder to expire or a record to remove. The state
// keeps dues in trees that are sorted by dueBefore, so that the next one is always first.
type due struct {
	at    uint64 // sort order: a cluster time, unless the kind says otherwise
	kind  dueKind
	key   string // the name of the lease, or the stored key of a tombstone
	token uint64 // the holder's token or the waiter's ticket; 0 for the other kinds
}

type dueKind uint8

const (
	dueHolder    dueKind = iota // a holder expires
	dueGrace                    // a grace ends
	dueWait                     // a wait times out
	dueLease                    // the record of an ended lease is removed
	dueTombstone                // a tombstone is removed; due.at is the floor that allows it
	dueGrant                    // the head of a queue can be granted; due.at is its ticket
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
	base         uint64 // the sum of all jumps: public index = base + Raft index
	index        uint64 // the public index of the entry that was applied last, or is being applied
	clockMS      uint64 // the cluster clock
	floor        uint64 // tokens up to this one are refused for every key
	restoreFloor uint64 // the index to which the newest jump led; 0 if there was none
	lastToken    uint64 // the newest token ever granted
	totals       Totals

	backupSavedMS uint64 // the wall-clock time of the last backup, in Unix milliseconds; 0 if there was none
	format        uint32 // the log format that the cluster has recorded; 0 if it has recorded none

	leases   *table.Table[Lease]
	keys     *table.Table[Key]
	waiters  table.Tree[*Waiter]                // ordered by lease name, then by ticket
	requests table.Map[shortKey, packedRequest] // the remembered requests, packed, by compressed request key
	nodes    table.Map[string, *fsmpb.Node]     // the members, by name
	staging  *staging                           // nil unless a backup is being restored

	// These indexes and counters are derived from the fields above. They are rebuilt when a snapshot is read.
	leaseByToken         tokens                    // of the tokens on record
	deadlines            deadlines                 // when each holder expires
	expiries             table.Tree[due]           // when each grace and each wait ends
	leaseRemovals        table.Tree[due]           // when the record of each ended lease is removed
	requestRemovals      table.Tree[packedRequest] // the remembered requests that have a time to be forgotten, earliest first
	tombstones           table.Tree[due]           // ordered by the floor at which they can be removed
	leaseByTicket        table.Map[uint64, string]
	queues               table.Map[string, queue]    // the length of each queue, by lease name; only leases that have waiters
	readyHeads           table.Tree[due]             // the queue heads that can be granted now, ordered by ticket
	heldLeases           int                         // how many leases have holders
	blockedLeases        int                         // how many of those have holders from before a jump
	requestsOutsideLanes int                         // how many requests seem to name a lane, but are not stored in its record
	uses                 map[string]Use              // how many leases and requests each principal has
	principals           table.Map[string, struct{}] // the map keys of uses, for iterating in a fixed order
	owners               owners                      // how many values each lease owns
	dataBytes            uint64                      // the size of all key records, as the data quota counts it

	// The state digest is computed from these three running sums of hashes. A record's method digest returns its hash.
	digestSum uint64 // of all records but keys
	keySum    uint64 // of the keys, as a backup stores them; it is also the backup's checksum
	ownerSum  uint64 // of the one field of keys that a backup leaves out (Key.ownerDigest)

	// These fields are working memory for the entry that is being applied.
	events       []Event         // the events that Apply will return
	headsToCheck []string        // the leases whose place in readyHeads must be checked again
	openLanes    bool            // the command's OpenLanes: whether its requests may start new lanes
	encoder      *requestEncoder // reused buffers for packing remembered requests
}

// New returns the empty state, before the first entry.
func New() *State {
	return &State{
		leases:          newLeases(),
		keys:            newKeys(),
		waiters:         newWaiterTree(),
		requests:        table.NewMap[shortKey, packedRequest](),
		nodes:           table.NewMap[string, *fsmpb.Node](),
		leaseByToken:    tokens{table.NewRows()},
		deadlines:       deadlines{table.NewRows()},
		expiries:        newDueTree(),
		leaseRemovals:   newDueTree(),
		requestRemovals: table.NewTree(forgottenBefore),
		tombstones:      newDueTree(),
		leaseByTicket:   table.NewMap[uint64, string](),
		queues:          table.NewMap[string, queue](),
		readyHeads:      newDueTree(),
		uses:            map[string]Use{},
		principals:      table.NewMap[string, struct{}](),
		owners:          owners{},
		encoder:         new(requestEncoder),
	}
}

// Totals count what has happened since the cluster was created.
type Totals struct {
	Grants, Renewals, Expirations, Releases uint64
	// Refused guarded writes, by what was wrong with the token. In this order: it was below the key's watermark; its
	// lease has had a newer token since; it was not on record for another reason; it was of the wrong lease; it had to
	// be live but was not; it has not been issued yet.
	BelowWatermark, NewerIssued, NotOnRecord, WrongLease, NotHeld, NotIssued uint64
}

// Counts describe the size of the state.
type Counts struct {
	Leases    int // all lease records, including those of ended leases
	Held      int // leases that have holders, including expired holders that no entry has removed yet
	Blocked   int // those among Held that a restore or recovery has ended, and that only block their names
	Waiters   int
	Keys      int    // keys that have a value
	Records   int    // all key records, including tombstones
	Requests  int    // records of remembered requests
	DataBytes uint64 // the size of all key records, as the data quota counts it
}

// Use is the part of the state that belongs to one principal.
type Use struct {
	Leases   int // lease records, including those of ended leases
	Requests int // records of remembered requests
}

// UseOf returns what a principal uses. Nothing is counted for the empty principal, which all clients have in a cluster
// without permissions.
func (s *State) UseOf(principal string) Use { return s.uses[principal] }

// addUse adds to a principal's counts of leases and requests. Negative numbers subtract.
func (s *State) addUse(principal string, delta Use) {
	if principal == "" {
		return
	}
	u, known := s.uses[principal]
	if !known {
		s.principals.Set(principal, struct{}{})
	}
	u.Leases += delta.Leases
	u.Requests += delta.Requests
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

// BackupSavedUnixMS returns the wall-clock time at which a client last confirmed that it had stored a backup, or 0 if
// none has.
func (s *State) BackupSavedUnixMS() uint64 { return s.backupSavedMS }

// Counts returns the size of the state.
func (s *State) Counts() Counts {
	return Counts{
		Leases:    s.leases.Len(),
		Held:      s.heldLeases,
		Blocked:   s.blockedLeases,
		Waiters:   s.waiters.Len(),
		Keys:      s.keys.Len() - s.tombstones.Len(),
		Records:   s.keys.Len(),
		Requests:  s.requests.Len(),
		DataBytes: s.dataBytes,
	}
}

// Lease returns the lease of that name, even if it has ended, as long as its record is still in the state. A lease from
// before a jump is returned without holders, and with a grace for as long as it blocks its name. The caller must not
// change the lease.
func (s *State) Lease(name string) (*Lease, bool) {
	l, ok := s.leases.Get(name)
	if ok {
		l = s.withBlockAsGrace(l)
	}
	return l, ok
}

// LastHolder returns the holder that was granted the lease last, even if it has expired. It returns nil if that
// holder's token can no longer write.
func (s *State) LastHolder(name string) *Holder {
	l, ok := s.leases.Get(name)
	if !ok {
		return nil
	}
	return s.writerOf(l.LastToken).holder // nil unless the token is on record
}

// LeaseOf returns the name of the lease that a token on record belongs to, or "" for an unknown token. It may still
// know a token that can no longer write, until an entry removes it.
func (s *State) LeaseOf(token uint64) string {
	name, _ := s.leaseByToken.Get(token)
	return name
}

// HolderOf returns the label of the holder that was granted a token, even if the token can no longer write. It returns
// "" if LeaseOf does not know the token.
func (s *State) HolderOf(token uint64) string {
	if l, ok := s.leases.Get(s.LeaseOf(token)); ok {
		return l.holderLabel(token)
	}
	return ""
}

// Key returns the record of a key, which may be a tombstone. The caller must not change it.
func (s *State) Key(key string) (*Key, bool) { return s.keys.Get(key) }

// Leases returns up to limit leases whose names have the prefix and sort after "after", in name order. more reports
// whether further ones follow.
func (s *State) Leases(prefix, after string, limit int) (page []*Lease, more bool) {
	page, more = scan(s.leases, prefix, after, limit, anyLease)
	for i, l := range page {
		page[i] = s.withBlockAsGrace(l)
	}
	return page, more
}

func anyLease(*Lease) bool { return true }

// Keys returns a page of the keys that have a value. Its parameters and results are those of Leases.
func (s *State) Keys(prefix, after string, limit int) (page []*Key, more bool) {
	return scan(s.keys, prefix, after, limit, func(k *Key) bool { return k.Present })
}

// Nodes lists the members in name order. The caller must not change them.
func (s *State) Nodes() []*fsmpb.Node { return s.nodes.Values() }

// Node returns the member of that name.
func (s *State) Node(name string) (*fsmpb.Node, bool) { return s.nodes.Get(name) }

// scan returns a page of the records of t, as Leases describes it. It skips records for which include returns false.
func scan[T any](t *table.Table[T], prefix, after string, limit int, include func(*T) bool) (page []*T, more bool) {
	start := prefix
	if after != "" && after >= start {
		start = after + "\x00" // the first possible name that sorts after it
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

// setLease stores a lease, or removes it if l is nil, and updates all indexes. Every change of a lease goes through it,
// except a renewal (see replaceHolder).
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
	s.scheduleHeadCheck(name)
}

func (s *State) removeLease(name string) { s.setLease(name, nil) }

// replaceHolder stores a renewed holder. Renewals are the most common change, so they skip most of the work of
// setLease. That is safe because a renewal changes only the holder's TTL, deadline and number of renewals, on which no
// index but deadlines depends.
func (s *State) replaceHolder(l *Lease, old, renewed *Holder) {
	s.leases.Set(l.Name, l.withReplacedHolder(renewed))
	s.reindexRenewal(old, renewed)
}

// reindexRenewal updates the state digest and the deadlines for a renewed holder.
func (s *State) reindexRenewal(old, renewed *Holder) {
	s.digestSum += renewed.digest() - old.digest()
	s.deadlines.Delete(old)
	s.deadlines.Set(renewed)
}

// indexLease adds a lease to the indexes, the counters and the state digest. reindexHolders does so for its holders.
func (s *State) indexLease(l *Lease) {
	s.digestSum += l.digest()
	s.addUse(l.principal(), Use{Leases: 1})
	if l.GraceUntilMS != 0 {
		s.expiries.Set(due{at: l.GraceUntilMS, kind: dueGrace, key: l.Name})
	}
	if l.HasHolders() {
		s.heldLeases++
		if s.hasHoldersBeforeJump(l) {
			s.blockedLeases++
		}
	} else {
		s.leaseRemovals.Set(due{at: l.removeAtMS, kind: dueLease, key: l.Name})
	}
	if l.formerOnRecord() { // the former holder has expired, but its token can still write in guard mode latest
		s.leaseByToken.Set(l.former.Token, l.Name)
	}
}

// unindexLease undoes indexLease.
func (s *State) unindexLease(l *Lease) {
	s.digestSum -= l.digest()
	s.addUse(l.principal(), Use{Leases: -1})
	if l.GraceUntilMS != 0 {
		s.expiries.Delete(due{at: l.GraceUntilMS, kind: dueGrace, key: l.Name})
	}
	if l.HasHolders() {
		s.heldLeases--
		if s.hasHoldersBeforeJump(l) {
			s.blockedLeases--
		}
	} else {
		s.leaseRemovals.Delete(due{at: l.removeAtMS, kind: dueLease, key: l.Name})
	}
	if l.formerOnRecord() {
		s.leaseByToken.Delete(l.former.Token)
	}
}

// reindexHolders updates the indexes and the state digest when the holders of a lease change. Both lists are in token
// order, so it walks them together. An unchanged holder is the same pointer in both.
func (s *State) reindexHolders(before, after []*Holder) {
	for len(before) > 0 || len(after) > 0 {
		switch {
		case len(after) > 0 && (len(before) == 0 || after[0].Token < before[0].Token): // added
			h := after[0]
			s.digestSum += h.digest()
			s.leaseByToken.Set(h.Token, h.Lease)
			s.deadlines.Set(h)
			after = after[1:]
		case len(after) == 0 || before[0].Token < after[0].Token: // removed
			h := before[0]
			s.digestSum -= h.digest()
			s.leaseByToken.Delete(h.Token)
			s.deadlines.Delete(h)
			before = before[1:]
		default: // in both lists
			if old, updated := before[0], after[0]; old != updated {
				s.reindexRenewal(old, updated)
			}
			before, after = before[1:], after[1:]
		}
	}
}

// setKey stores a key, or removes its record if k is nil, and updates all indexes. A removal also drops the watermark,
// so it is allowed only once the floor has reached that watermark (P5).
func (s *State) setKey(key string, k *Key) {
	old, _ := s.keys.Get(key)
	s.replaceKey(key, old, k)
}

func (s *State) removeKey(key string) { s.setKey(key, nil) }

// replaceKey is setKey for a caller that has already read the old record. old is nil if there was none.
func (s *State) replaceKey(key string, old, k *Key) {
	s.keys.Set(key, k)
	s.owners.replace(old, k)
	if old != nil {
		s.keySum -= old.digest()
		s.ownerSum -= old.ownerDigest()
		s.dataBytes -= old.bytes()
		if !old.Present {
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

// raiseFloor raises the floor to one below the oldest token on record. If no token is on record, it raises it to the
// newest token ever granted. A new token is greater than all earlier ones, so the floor never has to fall (P5).
func (s *State) raiseFloor() {
	floor := s.lastToken
	// Look only at the first token. Skip those from before the newest jump, which are still indexed but not on record.
	s.leaseByToken.Ascend(s.restoreFloor+1, func(oldest uint64, _ string) bool {
		floor = oldest - 1
		return false
	})
	s.floor = max(s.floor, floor)
}
