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
	// Acquire, Cancel, Release and Write propose a command, which must not be
	// used again. received is when the request came in. An acquire that waits
	// in a queue returns when that ends, or ctx does.
	Acquire(ctx context.Context, received time.Time, c *fsmpb.Acquire) (cluster.Reply[*fsmpb.Outcome], error)
	// Claim keeps a lease that a forwarded acquire got, if the Reply demands it.
	// Unclaim takes that back, if the client has gone before it was answered.
	Claim(c *fsmpb.Acquire, attempt uint64) bool
	Unclaim(c *fsmpb.Acquire, attempt uint64)
	Cancel(ctx context.Context, received time.Time, c *fsmpb.Cancel) (cluster.Reply[*fsmpb.Outcome], error)
	Release(ctx context.Context, received time.Time, c *fsmpb.Release) (cluster.Reply[*fsmpb.Outcome], error)
	Write(ctx context.Context, received time.Time, c *fsmpb.Write) (cluster.Reply[*fsmpb.Outcome], error)
	// Renew answers each renewal by itself, in the order given.
	Renew(ctx context.Context, renewals []*fsmpb.Renewal) (cluster.Reply[[]*fsmpb.Outcome], error)
	// Read runs see on the applied state, under a lock: see must not block, may
	// keep records, and may run more than once, of which the last one counts.
	Read(ctx context.Context, stale bool, see func(*fsm.State)) (cluster.ReadInfo, error)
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
	AtLeader bool // this node led then
	Key      Key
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

// Read runs see on the state: see Node. It is for operations, which check the permission.
func (s *Service) Read(ctx context.Context, a Attempt, stale bool, see func(*fsm.State)) (Meta, error) {
	if !stale && !a.AtLeader {
		return Meta{}, &NotLeaderError{}
	}
	info, err := s.node.Read(ctx, stale, see)
	if err != nil {
		return Meta{}, problem.Of(err, false) // also within a mutation: nothing has been changed
	}
	return Meta{Index: info.Index, Stale: stale, Lag: info.Lag}, nil
}

// allow checks the name that a request is about, and the caller's permission for it.
func (s *Service) allow(c *Caller, a access.Action, field, name string) error {
	if err := s.limits.CheckName(field, name); err != nil {
		return err
	}
	return c.May(a, name)
}

// reviewName logs a warning about a name that is in use, and that others may spell in other bytes.
func (s *Service) reviewName(c *Caller, name string) {
	if err := access.ReviewName(name); err != nil && s.nameWarnings.Allow() {
		s.log.Warn("ambiguous name", "client", c.Client(), "why", err)
	}
}
