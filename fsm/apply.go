package fsm

import (
	"fmt"

	"fencepost/fsm/fsmpb"
)

// EventKind says what happened to a lease or key.
type EventKind string

const (
	EventGranted  EventKind = "granted"
	EventRenewed  EventKind = "renewed"
	EventQueued   EventKind = "queued"
	EventDequeued EventKind = "dequeued" // a waiter left its queue without a grant; Reason says why
	EventReleased EventKind = "released"
	EventExpired  EventKind = "expired"
	EventPut      EventKind = "put"
	EventDeleted  EventKind = "deleted"
	EventFenced   EventKind = "fenced"
	EventMoved    EventKind = "moved"    // a key was given to another lease, or made open
	EventRefused  EventKind = "refused"  // a write was refused because of its token
	EventRestored EventKind = "restored" // a backup, which is empty in a new cluster, has replaced all keys, and all leases have ended
)

// An Event describes one change that an entry made to a lease or key, or one write that it refused. Which fields are
// set depends on the Kind.
type Event struct {
	Kind           EventKind
	Index          uint64       // the public index of the entry
	Name           string       // the name of the lease, or the key
	Holder         string       // the label of the holder that is granted, renews, waits or writes
	Principal      string       // the principal whose write was refused, or that deleted the key by prefix
	Token          uint64       // Holder's token
	PreviousToken  uint64       // the lease's token before the event, or the token that wrote the key's old value
	PreviousHolder string       // for a lease, the label of the holder of PreviousToken
	Watermark      uint64       // the key's watermark after the event
	Reason         fsmpb.Reason // why a holder or a wait ended, or why a write was refused
	Forced         bool         // whether a release was forced; Apply never sets it, the node adds it afterwards
	Version        uint64       // the version of the key's value after the event; 0 if it has no value
	Lease          string       // the key's owner after the event; "" if the key is open or does not exist
	Growth         Size         // by how much the event has changed the size of the state's contents
	// The fields from here to QueueLength are for events of leases.
	Ticket      uint64 // the waiter's ticket; 0 for a grant that did not wait
	Slots, Take uint64 // how many slots the lease has, and how many of them the holder or waiter takes
	TTLMS       uint64 // the TTL of a grant or renewal
	Metadata    []*fsmpb.Pair
	GraceMS     uint64 // for an expiry, the remaining grace, in which nobody is granted the lease
	QueueLength int    // how many waiters the lease has after the event
	// Decided is set if the event ended a wait, with or without a grant.
	Decided *Decision
	// Writer is set only for a refused write, and never by Apply. The node adds it afterwards, because the node
	// remembers old tokens that the state has already forgotten.
	Writer *Writer
}

// A Writer describes the lease of a client whose write was refused.
type Writer struct {
	Lease string // the token's lease, or else the lease that the write named; "" if unknown
	// CurrentHolder and CurrentToken say who holds that lease now. If Lease is unknown, they describe the lease that
	// owns the key.
	CurrentHolder string
	CurrentToken  uint64
}

// A Decision is the final outcome of a waiter's acquire. It is usually made by a later entry, such as another client's
// release, so it is reported in an event.
type Decision struct {
	RequestKey string // the request key under which the acquire is remembered
	Outcome    *fsmpb.Outcome
	acquire    *fsmpb.Acquire
}

// Cancel returns the command that cancels the acquire, and so releases its grant.
func (d *Decision) Cancel() *fsmpb.Cancel {
	return &fsmpb.Cancel{Name: d.acquire.Name, Principal: d.acquire.Principal, Request: d.acquire.Request}
}

// Apply applies one committed entry. index is its public index (see PublicIndex), and term is its Raft term. The events
// are valid until the next Apply. An entry that restores a backup makes the index jump, so Index is then greater than
// the index that was passed in.
//
// An error means that this replica must stop: it does not understand the entry, or its state is broken. A refusal is
// not an error, but an ordinary outcome.
func (s *State) Apply(index, term uint64, c *fsmpb.Command) (*fsmpb.Outcome, []Event, error) {
	if index <= s.index {
		return nil, nil, fmt.Errorf("apply entry %d: entry %d has been applied already", index, s.index)
	}
	// OpenLanes allows the command's requests to start new lanes. The leader sets it only if all members support lanes.
	s.index, s.openLanes = index, c.OpenLanes
	s.events = s.events[:0]
	// Move the cluster clock forward to the leader's reading, c.NowMs. Ignore a reading that was taken in another term
	// than the entry's, or that is so great that deadlines could overflow.
	if c.Term == term && c.NowMs <= maxClockMS {
		s.clockMS = max(s.clockMS, c.NowMs)
	}
	var o *fsmpb.Outcome
	switch op := c.Op.(type) {
	case *fsmpb.Command_Acquire:
		o = s.acquire(op.Acquire)
	case *fsmpb.Command_Renew:
		o = s.renew(op.Renew)
	case *fsmpb.Command_Release:
		o = s.release(op.Release)
	case *fsmpb.Command_Releases:
		o = s.releases(op.Releases)
	case *fsmpb.Command_Cancel:
		o = s.cancel(op.Cancel)
	case *fsmpb.Command_Advance:
		o = s.advance()
	case *fsmpb.Command_Write:
		o = s.write(op.Write)
	case *fsmpb.Command_Writes:
		o = s.writes(op.Writes)
	case *fsmpb.Command_SetNode:
		o = s.setNode(op.SetNode)
	case *fsmpb.Command_RemoveNode:
		o = s.removeNode(op.RemoveNode)
	case *fsmpb.Command_RestoreBegin:
		o = s.restoreBegin(op.RestoreBegin)
	case *fsmpb.Command_RestoreChunk:
		o = s.restoreChunk(op.RestoreChunk)
	case *fsmpb.Command_RestoreCommit:
		o = s.restoreCommit(op.RestoreCommit)
	case *fsmpb.Command_Unblock:
		o = s.unblock(op.Unblock)
	case *fsmpb.Command_DeletePrefix:
		o = s.deletePrefix(op.DeletePrefix)
	case *fsmpb.Command_BackupSaved:
		o = s.backupSaved(op.BackupSaved)
	case *fsmpb.Command_UseFormat:
		o = s.useFormat(op.UseFormat)
	case *fsmpb.Command_Tick: // only moves the clock, which was done above
		o = &fsmpb.Outcome{}
	default:
		return nil, nil, fmt.Errorf("apply entry %d: unknown command %T", index, c.Op)
	}
	if o.Index == 0 { // the outcome of a retry keeps the index of the entry that first decided it
		o.Index = s.index
	}
	s.updateReadyHeads()
	s.raiseFloor()
	return o, s.events, nil
}

// PublicIndex converts a Raft index to the index that clients see, by adding s.base, the sum of all jumps so far.
func (s *State) PublicIndex(raftIndex uint64) uint64 { return s.base + raftIndex }

// emit adds an event to those that Apply returns for the current entry.
func (s *State) emit(e Event) {
	e.Index = s.index
	s.events = append(s.events, e)
}
