package feed

import (
	"iter"
	"strings"

	"fencepost/fsm"
)

// A Selection says which events a watcher wants. Every selection includes the event "restored".
type Selection struct {
	Prefix string // of the names of leases and keys
	Kinds  Kinds
}

// Kinds is a bit set of kinds of events.
type Kinds uint8

const (
	Holders  Kinds = 1 << iota // a lease was granted, released or has expired
	Queues                     // a waiter has come or gone
	Renewals                   // a lease was extended
	Values                     // a value was written or deleted
	Fences                     // a key has got another watermark or owner
	Refusals                   // a guarded write was refused

	All            = Holders | Queues | Renewals | Values | Fences | Refusals
	AllButRenewals = All &^ Renewals
)

// KindOf returns the bit for a kind of event. For an event that concerns everything, such as a restore, it returns All.
func KindOf(kind fsm.EventKind) Kinds {
	switch kind {
	case fsm.EventGranted, fsm.EventReleased, fsm.EventExpired:
		return Holders
	case fsm.EventQueued, fsm.EventDequeued:
		return Queues
	case fsm.EventRenewed:
		return Renewals
	case fsm.EventPut, fsm.EventDeleted:
		return Values
	case fsm.EventFenced, fsm.EventMoved:
		return Fences
	case fsm.EventRefused:
		return Refusals
	}
	return All
}

// Selects reports whether the event is of a selected kind, and one of its names begins with the prefix.
func (s Selection) Selects(e *fsm.Event) bool {
	kind := KindOf(e.Kind)
	if kind == All {
		return true
	}
	if s.Kinds&kind == 0 {
		return false
	}
	for name := range namesOf(e) {
		if strings.HasPrefix(name, s.Prefix) {
			return true
		}
	}
	return false
}

func (s Selection) hasRenewals() bool { return s.Kinds&Renewals != 0 }

// namesOf yields the names by which an event can be selected. That is its lease or its key. A refused write also has
// the key's owner, and the writer's lease.
func namesOf(e *fsm.Event) iter.Seq[string] {
	return func(yield func(string) bool) {
		if !yield(e.Name) || e.Kind != fsm.EventRefused {
			return
		}
		if yield(e.Lease) && e.Writer != nil {
			yield(e.Writer.Lease)
		}
	}
}
