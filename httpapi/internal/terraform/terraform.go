// Package terraform is the backend "http" of Terraform and OpenTofu, on top of package service.
//
// It locks a state with the lease tf/NAME, and keeps it in keys of that lease. Requests have no fencing
// token, but the ID of the lock, which is in the lease's metadata: so the token is looked up here.
package terraform

import (
	"time"

	"github.com/hashicorp/go-hclog"

	"fencepost/fsm"
	"fencepost/httpapi/internal/service"
)

const (
	// LockTTL is for locks without ?ttl=. Terraform can't renew, but each upload of a state does.
	LockTTL = time.Hour
	// StateRuns is how many states are kept at most: the last one of each run that changed it.
	StateRuns = 10
	// StateBytes is the size of the largest upload. It has room for a state of 32 MiB that OpenTofu
	// has encrypted, which adds a third.
	StateBytes = 43 << 20
	// PlainStateBytes takes its place until all members can read compressed states.
	PlainStateBytes = 4 << 20
	// EarlierBytes is how much the earlier states of a name may take, as stored. The largest state fits.
	EarlierBytes = 64 << 20

	prefix = "tf/" // of all names

	lockID, lockOperation = "lock", "operation" // in the metadata of the lease
)

// A Backend is safe for concurrent use; the caller must Close it.
type Backend struct {
	node    service.Node
	service *service.Service
	limits  *service.Limits
	log     hclog.Logger
	yield   func() // between two steps of long work

	names   nameLocks
	writing chan struct{} // holds one for each part that is in flight
	sizes   sizeCache
	sweeper sweeper
}

// New returns a Backend, and starts its background cleanup. The Backend calls yield between the steps of long work.
func New(node service.Node, s *service.Service, authorizer *service.Authorizer, limits *service.Limits, log hclog.Logger, yield func()) *Backend {
	b := &Backend{node: node, service: s, limits: limits, log: log, yield: yield, writing: make(chan struct{}, partsInFlight)}
	b.sweeper.start(b, authorizer)
	return b
}

// Close ends the work in the background, and waits for it.
func (b *Backend) Close() { b.sweeper.stop() }

// compresses says whether every member, and so every future leader, can read a compressed state.
func (b *Backend) compresses() bool {
	// SinceLargeStates is the version of the log format that introduced compressed states.
	return b.node.AllUnderstand(fsm.SinceLargeStates)
}

// A Request is about the state of a name, which begins with tf/. Terraform sends no Idempotency-Key.
type Request struct {
	service.Attempt
	Name string

	Disconnected func() bool // says that the client of a Lock has gone; may be nil
}

// unremembered returns the request's Attempt for a call that the cluster must not remember. If such a call is made
// again, it counts as a new one.
func (req Request) unremembered() service.Attempt {
	req.Key = service.Unremembered()
	return req.Attempt
}
