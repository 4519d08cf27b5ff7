// Package service implements the API's operations, independently of HTTP. An operation takes a context, a Caller (who
// sent the request) and a request. It validates the request, checks the caller's permission, proposes a command or
// reads the state, and turns the outcome into an answer. The state machine (package fsm), not this package, decides
// what is granted or refused.
//
// An operation refuses a request by returning a *problem.Error. On a follower, it may return a *NotLeaderError, which
// tells package httpapi to forward the request. Most other errors come from the node, and problem.Of translates them.
//
// The package uses these words:
//   - A mutation is a request that changes the state.
//   - An outcome (fsmpb.Outcome) is what the state machine decided about a command: a success or a refusal.
//   - A request is remembered if the state keeps its outcome under its idempotency key, so that a retry gets the same
//     outcome and is not applied again. A request digest (Digest) tells a retry from a different request that reuses
//     the idempotency key.
//   - A grant is delivered once a client may know of it. The leader cancels only undelivered grants by itself.
//   - A name is blocked while a lease from before a restore or recovery keeps everybody from acquiring it.
//
// P7, P11 and the like are the promises in docs/reference/promises.md.
package service

import (
	"context"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/time/rate"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/access"
	"fencepost/httpapi/internal/problem"
)

// Node is the part of httpapi.Node that the operations use.
//
// A type that wraps a Node must pass on all options of Acquire and Renew. If the wrapper sets a callback of its own,
// that callback must also call the one that it replaces.
type Node interface {
	// Status is called for every request and must be cheap.
	Status() cluster.Status
	// Acquire, Cancel, Release and Write propose a command, which the caller must not use again. received is when the
	// request arrived. If an acquire is queued, Acquire returns when the wait is over or ctx is done.
	Acquire(ctx context.Context, received time.Time, c *fsmpb.Acquire, o cluster.AcquireOptions) (cluster.Reply[*fsmpb.Outcome], error)
	// Claim tells the leader that a forwarding node is about to deliver a grant, so that the leader does not cancel it.
	// attempt is the field Claim of Acquire's reply; if that is 0, no claim is needed. Claim returns false if it comes
	// too late. Unclaim undoes a claim, if the client disconnected before it was answered.
	Claim(c *fsmpb.Acquire, attempt uint64) bool
	Unclaim(c *fsmpb.Acquire, attempt uint64)
	// Withdraw cancels an acquire although its client has not asked for that. Unlike Cancel, it does not release a
	// grant that another attempt has delivered.
	Withdraw(ctx context.Context, c *fsmpb.Cancel) (cluster.Reply[*fsmpb.Outcome], error)
	// Cancel removes an acquire's waiter, or releases the lease that the acquire was granted.
	Cancel(ctx context.Context, received time.Time, c *fsmpb.Cancel) (cluster.Reply[*fsmpb.Outcome], error)
	Release(ctx context.Context, received time.Time, c *fsmpb.Release) (cluster.Reply[*fsmpb.Outcome], error)
	Write(ctx context.Context, received time.Time, c *fsmpb.Write) (cluster.Reply[*fsmpb.Outcome], error)
	// Renew returns a separate outcome for each renewal, in the order given.
	Renew(ctx context.Context, renewals []*fsmpb.Renewal, o cluster.RenewOptions) (cluster.Reply[[]*fsmpb.Outcome], error)
	// Read calls visit with the applied state, under a lock. visit must not block, but it may keep the records that it
	// reads. It may be called more than once, and then only the last call counts.
	// If stale is false, the read is linearizable.
	Read(ctx context.Context, stale bool, visit func(*fsm.State)) (cluster.ReadInfo, error)
	// Unblock, DeletePrefix and RecordBackup propose an operator's commands: to make blocked names available again, to
	// delete the keys under a prefix, and to record that a backup was saved.
	Unblock(ctx context.Context, received time.Time, c *fsmpb.Unblock) (cluster.Reply[*fsmpb.Outcome], error)
	DeletePrefix(ctx context.Context, received time.Time, c *fsmpb.DeletePrefix) (cluster.Reply[*fsmpb.Outcome], error)
	RecordBackup(ctx context.Context, received time.Time, c *fsmpb.BackupSaved) (cluster.Reply[*fsmpb.Outcome], error)
	// CheckUnderstood returns an error unless every member supports the given version of the log format.
	CheckUnderstood(format uint32) error
}

// Values for the argument stale of Node.Read and Service.Read.
const (
	StaleRead        = true
	LinearizableRead = false
)

// Service provides the operations on leases and keys. It is safe for concurrent use.
type Service struct {
	node         Node
	limits       *Limits
	log          hclog.Logger
	keyLocks     keyLocks      // a lock for each key, so that other writes can't starve a write with "If-Match: *"
	nameWarnings *rate.Limiter // limits the warnings of warnIfAmbiguous, so that clients can't fill the log
}

// New returns a Service that works on the given node.
func New(node Node, limits *Limits, log hclog.Logger) *Service {
	// Allow a burst of ten warnings about names, and then one a minute.
	return &Service{node: node, limits: limits, log: log, keyLocks: keyLocks{keys: map[string]*keyLock{}}, nameWarnings: rate.NewLimiter(rate.Every(time.Minute), 10)}
}

// An Attempt holds what every request carries in addition to its arguments.
type Attempt struct {
	Received time.Time      // when the request arrived at this node
	AtLeader bool           // whether this node was the leader at that time
	Key      IdempotencyKey // the request's idempotency key; the zero value if it has none
}

// Meta holds the parts of an answer that are not in its JSON body. Operations return it with errors, too.
type Meta struct {
	Index uint64        // the log index that the answer reflects; 0 if unknown
	Stale bool          // whether the answer comes from a stale read
	Lag   time.Duration // for a stale read, how old the data may be
	Key   string        // the request's idempotency key, if any; a node may have made it
	Claim uint64        // if not 0, the forwarding node must pass it to Service.Claim before it delivers the grant
}

// A Result is what an operation returns: a value, and the Meta of its answer.
type Result[T any] struct {
	Meta
	Value T
}

// NotLeaderError reports that a request is valid and permitted, but that only the leader can answer it. Its fields
// tell package httpapi how to forward the request.
type NotLeaderError struct {
	MaxWait      time.Duration // how long the request may wait at the leader, beyond the usual timeout
	KeyLifetime  time.Duration // if not 0, the request has no idempotency key, and needs one that lasts this long
	AwaitedLease string        // the name of the lease that the request may wait for; "" if it does not wait
}

func (*NotLeaderError) Error() string { return "this node does not lead" }

// NeedLeader returns a *NotLeaderError if the request arrived at a follower, and nil otherwise.
func (a Attempt) NeedLeader() error {
	if a.AtLeader {
		return nil
	}
	return &NotLeaderError{}
}

// Read calls visit with the state, under the rules of Node.Read. A follower can only serve a stale read, and returns a
// *NotLeaderError otherwise. Read checks no permission: the operation that calls it must do that.
func (s *Service) Read(ctx context.Context, a Attempt, stale bool, visit func(*fsm.State)) (Meta, error) {
	if !stale && !a.AtLeader {
		return Meta{}, &NotLeaderError{}
	}
	info, err := s.node.Read(ctx, stale, visit)
	if err != nil {
		// Even if this read is a step of a mutation, it has changed nothing, so its outcome is not unknown.
		return Meta{}, problem.Of(err, problem.NotMutation)
	}
	return Meta{Index: info.Index, Stale: stale, Lag: info.Lag}, nil
}

// checkNameAndPermission validates a name, and checks that the caller may perform action a on it. field is how a
// refusal refers to the name.
func (s *Service) checkNameAndPermission(c *Caller, a access.Action, field, name string) error {
	if err := s.limits.CheckName(field, name); err != nil {
		return err
	}
	return c.May(a, name)
}

// warnIfAmbiguous logs a warning if a name is not in Unicode's normal form NFC. Another client may then spell the same
// text with different bytes, and so get a different lease or key.
func (s *Service) warnIfAmbiguous(c *Caller, name string) {
	if err := access.ReviewName(name); err != nil && s.nameWarnings.Allow() {
		s.log.Warn("ambiguous name", "client", c.Client(), "why", err)
	}
}
