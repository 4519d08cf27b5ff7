// Package admission decides who runs when, and how many bytes each may take.
//
// Raft's heartbeats share the processor with the requests, and the Go
// scheduler serves goroutines in turn: with a thousand requests at work a heartbeat is late by
// as many turns, and the leader loses its leadership. So only some requests are at work at a
// time. The others wait, because clients that are refused at once come back at once.
package admission

import (
	"runtime"
	"time"

	"golang.org/x/time/rate"
)

// Limits of a node.
const (
	CommonPlaces  = 128 // mostly for acquisitions. Their entries fit into one append, so they delay a renewal by one flush
	KeyPlaces     = 256 // for reads and writes of keys, which share entries and confirmations
	HeavyPlaces   = 4   // for lists, metrics and large bodies, which take milliseconds of work
	HistoryPlaces = 4   // for queries of the history, which may wait for its files or for other nodes
	BatchPlaces   = 2   // for renewals of very many leases
	RenewPlaces   = 128 // for all other renewals: what they wait for is mostly the disk
	EndPlaces     = 128 // for releases and cancels
	Uploads       = 4   // of backups, which share the disk with the log

	HeavyBytes = 64 << 10 // a body from this size on is heavy
	SmallBytes = 4 << 10  // up to this size renewals, releases and cancels have places of their own

	// WaitBound is how long a request waits for a place before it gets 503, and up to as
	// long again: so those that came together are not refused together.
	WaitBound = time.Second
	// placeBound is how long a request keeps its place at most: for a disk or a leader that
	// doesn't answer. Who waits for a lease gives it up at once, or, where the request is
	// forwarded and that isn't known, after forwardedWait.
	placeBound    = time.Second
	forwardedWait = 100 * time.Millisecond
	// waitingBytes is how much the bodies of those that wait for one kind of place may take.
	waitingBytes = 64 << 20
	// waitingCost is what a waiting request takes beside its body.
	waitingCost = 4 << 10
	// refusalPause is how long a request keeps its place before it is refused while others wait.
	refusalPause = 50 * time.Millisecond
)

// A Class says which places an operation competes for. What keeps or ends a lease doesn't wait
// for other work. The zero value is no class.
type Class int

const (
	Probe    Class = iota + 1 // health checks; else who sends too much from a probe's address has the node restarted
	Unqueued                  // needs no place, since it has its own limits or watches over the cluster
	Common
	Keys
	Heavy
	Renewal
	Batch // of renewals
	Ending
	History
)

// renewsOrEndsLeases reports whether the class is for renewals, releases or cancels, which get priority.
func (c Class) renewsOrEndsLeases() bool { return c == Renewal || c == Batch || c == Ending }

// Control is the admission control of a node. It is safe for concurrent use.
type Control struct {
	Low     LowTurn
	Refused LowTurn   // for draining refused bodies. On Low, they would delay batches of renewals
	Watches Turnstile // for watches that a timer has woken, or that have ended

	places          map[Class]*places
	clients         clients
	refusals        refusals
	delayed         Turnstile // for refusals whose wait has ended
	delayedHolders  Turnstile // the same for renewals, releases and cancels that got no place
	bodies, answers *transfers
	states          *transfers
	uploads         chan struct{} // holds one for each backup that is being uploaded
}

// concurrencyDivisor reduces how much runs at once if heartbeats and requests all queue for one processor.
func concurrencyDivisor() int {
	if runtime.GOMAXPROCS(0) == 1 {
		return 4
	}
	return 1
}

// New makes a Control with all places free.
func New() *Control {
	divisor := concurrencyDivisor()
	return &Control{
		Low:     make(LowTurn, 1),
		Refused: make(LowTurn, 1),
		Watches: NewTurnstile(StepItems),
		places: map[Class]*places{
			Common: newPlaces(CommonPlaces / divisor), Keys: newPlaces(KeyPlaces / divisor), Heavy: newPlaces(HeavyPlaces),
			Renewal: newPlaces(RenewPlaces / divisor), Batch: newPlaces(BatchPlaces), Ending: newPlaces(EndPlaces / divisor), History: newPlaces(HistoryPlaces),
		},
		clients:        clients{open: map[string]int{}, rates: map[string]*rate.Limiter{}},
		refusals:       refusals{next: map[string]time.Time{}},
		delayed:        NewTurnstile(StepItems),
		delayedHolders: NewTurnstile(StepItems),
		bodies:         newTransfers(TransferBytes), answers: newTransfers(TransferBytes), states: newStateTransfers(), uploads: make(chan struct{}, Uploads),
	}
}

// placesFor is where a request with a body of so many bytes has to have a place; nil: it needs none.
func (c *Control) placesFor(class Class, bytes int) *places {
	switch {
	case class == Probe || class == Unqueued || class == Heavy:
	case class == Batch:
		if bytes <= SmallBytes {
			class = Renewal
		}
	case bytes >= HeavyBytes:
		class = Heavy
	case class.renewsOrEndsLeases() && bytes > SmallBytes: // too large to get priority
		class = Common
	}
	return c.places[class]
}

// turnstileFor is where a request that got no place waits to be refused. A holder needs
// that answer to try again, so it doesn't wait behind the refusals of other work.
func (c *Control) turnstileFor(class Class) Turnstile {
	if class.renewsOrEndsLeases() {
		return c.delayedHolders
	}
	return c.delayed
}
