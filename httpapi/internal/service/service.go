// Package service has the operations of the API, apart from HTTP. Each takes a context, a Caller and
// a request; it checks the request's form and the caller's permission, identifies the request for
// retries, and words the outcome. What is granted or refused is decided by the state machine.
//
// A refusal is a *problem.Error. Other errors are the node's, for problem.Of, or a *NotLeaderError.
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

// Node is what the operations need of a node: a part of httpapi.Node.
type Node interface {
	// Status is called for every request and must be cheap.
	Status() cluster.Status
	// Acquire, Cancel, Release and Write propose a command, which the caller must not use again. received is when the
	// request arrived. If an acquire is queued, Acquire returns when the wait is over or ctx is done.
	Acquire(ctx context.Context, received time.Time, c *fsmpb.Acquire, o cluster.AcquireOptions) (cluster.Reply[*fsmpb.Outcome], error)
	// Claim keeps a lease that a forwarded acquire got, if the Reply demands it.
	// Unclaim takes that back, if the client has gone before it was answered.
	Claim(c *fsmpb.Acquire, attempt uint64) bool
	Unclaim(c *fsmpb.Acquire, attempt uint64)
	// Withdraw cancels an acquire although its client has not asked for that. Unlike Cancel, it does not release a
	// grant that another attempt has delivered.
	Withdraw(ctx context.Context, c *fsmpb.Cancel) (cluster.Reply[*fsmpb.Outcome], error)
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
	// AllUnderstand reports whether every member supports the given version of the log format.
	AllUnderstand(version uint32) bool
}

// Service has the operations on leases and keys. It is safe for concurrent use.
type Service struct {
	node         Node
	limits       *Limits
	log          hclog.Logger
	turns        keyTurns
	nameWarnings *rate.Limiter // so that clients can't fill the log
}

// New makes the operations of a node.
func New(node Node, limits *Limits, log hclog.Logger) *Service {
	return &Service{node: node, limits: limits, log: log, turns: keyTurns{keys: map[string]*keyTurn{}}, nameWarnings: rate.NewLimiter(rate.Every(time.Minute), 10)}
}

// An Attempt is what every request has beside its arguments.
type Attempt struct {
	Received time.Time
	AtLeader bool           // this node led then
	Key      IdempotencyKey // the request's idempotency key; the zero value if it has none
}

// Meta is what an answer tells beside its document. It comes with errors, too.
type Meta struct {
	Index uint64        // that the answer reflects; 0: not known
	Stale bool          // it is that of a stale read,
	Lag   time.Duration // which may be so old
	Key   string        // the Idempotency-Key that was made for the request, if any
	Claim uint64        // see Service.Claim
}

// A Result is what an operation returns.
type Result[T any] struct {
	Meta
	Value T
}

// NotLeaderError says that a request is valid and allowed, but only the leader can answer it.
type NotLeaderError struct {
	Patience time.Duration // how long the request asks to be kept waiting
	KeyLife  time.Duration // not 0: it lacks an Idempotency-Key, and needs one that lasts so long
	Waits    string        // the lease that it may wait for; "": none
}

func (*NotLeaderError) Error() string { return "this node does not lead" }

// NeedLeader returns a *NotLeaderError on a follower.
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
		return Meta{}, problem.Of(err, false) // also within a mutation: nothing has been changed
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
