// Package admission is a node's admission control: it limits how many requests run at once, and how much memory their
// bodies and answers take.
//
// Raft's heartbeats share the processor with the requests, and Go's scheduler has no priorities. With a thousand
// runnable requests, a heartbeat waits behind all of them, and the leader loses its leadership. So only some requests
// run at a time. The others are queued rather than refused, because refused clients retry immediately.
//
// The package uses these words:
//
//	slot      the right to run now. Each Class of requests has its own slots (slots.go)
//	client    a principal or, if the request is not authenticated, its address (clients.go)
//	transfer  a large body or answer in flight, which counts against a memory budget (transfers.go)
//	Control   all limits of one node
//	Ticket    the record of what one request holds of those limits (ticket.go)
package admission

import (
	"runtime"
	"time"

	"golang.org/x/time/rate"
)

// The limits of a node.
const (
	CommonSlots  = 128 // mostly for acquisitions; 128 fit into one Raft append, so a renewal waits only one flush for them
	KeySlots     = 256 // for reads and writes of keys, which share log entries and quorum checks
	HeavySlots   = 4   // for lists, metrics and large bodies, which take milliseconds of work
	HistorySlots = 4   // for queries of the history, which may wait for its files or for other nodes
	BatchSlots   = 2   // for renewals of very many leases
	RenewSlots   = 128 // for all other renewals, which mostly wait for the disk
	EndSlots     = 128 // for releases and cancels
	Uploads      = 4   // concurrent uploads of backups, which share the disk with the Raft log

	HeavyBytes = 64 << 10 // a body of this size or more makes most requests count as Heavy
	SmallBytes = 4 << 10  // a renewal, release or cancel gets its priority only if its body is at most this large

	// WaitBound is the least time that a request waits for a slot before it gets 503. A random time of up to WaitBound
	// is added, so that requests that arrived together are not refused together.
	WaitBound = time.Second
	// maxSlotTime is the longest that a request keeps its slot, in case the disk or the leader is unresponsive. After
	// that the slot is freed, and the request continues without it.
	maxSlotTime = time.Second
	// forwardedSlotTime replaces maxSlotTime for a forwarded acquire that may wait in a lease's queue. Such a wait
	// costs no work, and should occupy no slot. But a follower can't see when the wait begins at the leader.
	forwardedSlotTime = 100 * time.Millisecond
	// fewQueued is a length of the queue that is no sign of overload: each follower's next wait may be in it.
	fewQueued = 8
	// queueBudgetBytes is the memory budget of the requests that are queued for the slots of one class.
	queueBudgetBytes = 64 << 20
	// queuedOverheadBytes is the memory that a queued request is charged in addition to its body.
	queuedOverheadBytes = 4 << 10
	// refusalPause delays a refusal while other requests are queued for a slot, to slow down clients that retry
	// immediately. The request keeps its slot meanwhile.
	refusalPause = 50 * time.Millisecond
)

// A Class says which slots an operation competes for. Renewals, releases and cancels have their own classes, so that
// they don't wait behind other work. The zero value is not a valid class.
type Class int

const (
	// Probe is for health checks, which need no slot and have no rate limit. Otherwise a client that floods the node
	// from the prober's address would make the checks fail, and get the node restarted.
	Probe    Class = iota + 1
	Unqueued       // needs no slot, because it has its own limits, or serves to monitor and manage the cluster
	Common         // acquisitions, and other ordinary requests
	Keys           // reads and writes of keys
	Heavy          // lists, metrics and large bodies
	Renewal        // the renewal of one lease
	Batch          // a batch of renewals
	Ending         // releases and cancels
	History        // queries of the history of leases
)

// RenewsOrEndsLeases reports whether the class is for renewals, releases or cancels, which get priority.
func (c Class) RenewsOrEndsLeases() bool { return c == Renewal || c == Batch || c == Ending }

// Control is the admission control of a node. It is safe for concurrent use.
//
// A LowTurn lets long work yield the processor between its steps. A Turnstile lets goroutines that wake together
// continue only a few at a time (StepItems), so that they don't starve Raft's heartbeats.
type Control struct {
	Low           LowTurn   // runs long work at low priority
	RefusedBodies LowTurn   // for discarding them; separate from Low, so as not to delay batches of renewals
	Mirrors       LowTurn   // for sending their long steps; separate for the same reason
	Watches       Turnstile // paces watches that wake together, because a timer fires or they are closed

	slots             map[Class]*slotPool
	clients           clients        // each client's request rate and long-lived requests
	refusalLimiter    refusalLimiter // delays the refusals of clients that get very many
	dueRefusals       Turnstile      // paces delayed refusals when they are due
	dueHolderRefusals Turnstile      // the same for renewals, releases and cancels that got no slot
	bodies, answers   *transfers     // the memory budgets of large request bodies and of large answers
	states            *transfers     // the memory budget of uploaded Terraform states
	uploads           chan struct{}  // a semaphore with one element for each backup that is being uploaded
}

// concurrencyDivisor returns the number by which the limits on concurrency are divided. They are lower with a single
// processor, because heartbeats and requests then all queue for it.
func concurrencyDivisor() int {
	if runtime.GOMAXPROCS(0) == 1 {
		return 4
	}
	return 1
}

// New returns a new Control with all slots free.
func New() *Control {
	divisor := concurrencyDivisor()
	return &Control{
		Low:           make(LowTurn, 1),
		Mirrors:       make(LowTurn, 1),
		RefusedBodies: make(LowTurn, 1),
		Watches:       NewTurnstile(StepItems),
		slots: map[Class]*slotPool{
			Common:  newSlotPool(CommonSlots / divisor),
			Keys:    newSlotPool(KeySlots / divisor),
			Heavy:   newSlotPool(HeavySlots),
			Renewal: newSlotPool(RenewSlots / divisor),
			Batch:   newSlotPool(BatchSlots),
			Ending:  newSlotPool(EndSlots / divisor),
			History: newSlotPool(HistorySlots),
		},
		clients:           clients{open: map[string]int{}, rates: map[string]*rate.Limiter{}},
		refusalLimiter:    refusalLimiter{backlogEnds: map[string]time.Time{}},
		dueRefusals:       NewTurnstile(StepItems),
		dueHolderRefusals: NewTurnstile(StepItems),
		bodies:            newTransfers(TransferBytes),
		answers:           newTransfers(TransferBytes),
		states:            newStateTransfers(),
		uploads:           make(chan struct{}, Uploads),
	}
}

// slotsFor returns the slots that a request competes for, given its class and the size of its body. It returns nil if
// the request needs no slot.
func (c *Control) slotsFor(class Class, bytes int) *slotPool {
	switch {
	case class == Probe || class == Unqueued || class == Heavy: // the size doesn't matter
	case class == Batch: // a small batch counts as an ordinary renewal
		if bytes <= SmallBytes {
			class = Renewal
		}
	case bytes >= HeavyBytes:
		class = Heavy
	case class.RenewsOrEndsLeases() && bytes > SmallBytes: // too large to get priority
		class = Common
	}
	return c.slots[class]
}

// turnstileFor returns the Turnstile that a request passes before it is refused for lack of a slot. A lease's holder
// needs that refusal promptly in order to retry, so it doesn't wait behind the refusals of other work.
func (c *Control) turnstileFor(class Class) Turnstile {
	if class.RenewsOrEndsLeases() {
		return c.dueHolderRefusals
	}
	return c.dueRefusals
}
