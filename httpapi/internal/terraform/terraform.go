// Package terraform implements the "http" backend of Terraform and OpenTofu, on top of package service.
//
// In this package, a state is a Terraform state, the JSON file that Terraform saves. The cluster's replicated state is
// always called the fsm.State. These words are used throughout:
//   - A name, such as tf/network, identifies a state with its earlier versions. It is also the name of a lease, which
//     owns the keys that store them.
//   - A lock is one acquisition of that lease. Terraform takes it with a LOCK request, and releases it with UNLOCK.
//     Terraform's requests carry no fencing token, but a lock ID that Terraform chooses. The ID is stored in the
//     lease's metadata, and this package looks up the token by it.
//   - A run is the work under one lock. It may save many states, and the last state of each recent run is kept.
//   - An upload saves one state. It splits the state into parts, with one key for each. The first part is the head. It
//     is written last, and makes the state visible.
//   - A slot is the set of keys that can hold one state (format.go). It has nothing to do with the slots of a lease.
//   - A state is stored compressed. One that was saved in a cluster with a node of 0.1.0 is plain, and can still be read.
//   - The last holder is the holder to which the lease was granted last, provided that its token can still write. It
//     may have expired (fsm.State.LastHolder).
package terraform

import (
	"time"

	"github.com/hashicorp/go-hclog"

	"fencepost/httpapi/internal/service"
)

const (
	// LockTTL is the TTL of a lock, unless the lock URL has the parameter ?ttl=. Terraform can't renew a lock, so each
	// upload renews it.
	LockTTL = time.Hour
	// StateRuns is the most states that are kept for a name: the last state of each run that saved one.
	StateRuns = 10
	// StateBytes is the size limit of an upload. It allows for a state of 32 MiB that OpenTofu has encrypted, which
	// adds a third.
	StateBytes = 43 << 20
	// EarlierBytes limits the total stored size of a name's states other than the newest. It is large enough for one
	// state of the maximum size.
	EarlierBytes = 64 << 20

	prefix = "tf/" // every name begins with it

	// The names under which the lease's metadata stores the lock's ID and Terraform's operation.
	lockID, lockOperation = "lock", "operation"
)

// A Backend locks, saves, reads and deletes states. It is safe for concurrent use, and must be closed.
type Backend struct {
	node    service.Node
	service *service.Service
	limits  *service.Limits
	log     hclog.Logger
	yield   func() // called between the steps of long work, to let other goroutines run

	nameLocks nameLocks     // lets one request at a time change the states of a name
	writing   chan struct{} // a semaphore that limits the writes in flight to partsInFlight
	sizes     sizeCache     // caches the size of the largest state, for the status
	sweeper   sweeper       // the background cleanup, which deletes the parts of abandoned uploads
}

// New returns a Backend, and starts its background cleanup. The Backend calls yield between the steps of long work.
func New(node service.Node, s *service.Service, authorizer *service.Authorizer, limits *service.Limits, log hclog.Logger, yield func()) *Backend {
	b := &Backend{node: node, service: s, limits: limits, log: log, yield: yield, writing: make(chan struct{}, partsInFlight)}
	b.sweeper.start(b, authorizer)
	return b
}

// Close stops the background cleanup, and waits for it.
func (b *Backend) Close() { b.sweeper.stop() }

// A Request holds what all of Terraform's requests have in common. Terraform sends no idempotency key, so this package
// derives its own.
type Request struct {
	service.Attempt
	Name string // begins with "tf/"

	Disconnected func() bool // reports whether the client of a LOCK has disconnected; may be nil
}

// unremembered returns the request's Attempt for a call that the cluster must not remember. If such a call is made
// again, it counts as a new one.
func (req Request) unremembered() service.Attempt {
	req.Key = service.Unremembered()
	return req.Attempt
}
