package service

//lint:file-ignore SA1019 Only a context carries options through the methods of Node.

import (
	"context"
	"time"

	"fencepost/cluster"
	"fencepost/fsm/fsmpb"
)

// leaseNode has the methods of cluster.Node that Node can't gain, because other programs implement it.
type leaseNode interface {
	AcquireWith(ctx context.Context, received time.Time, c *fsmpb.Acquire, o cluster.AcquireOptions) (cluster.Reply[*fsmpb.Outcome], error)
	RenewWith(ctx context.Context, rs []*fsmpb.Renewal, o cluster.RenewOptions) (cluster.Reply[[]*fsmpb.Outcome], error)
	Withdraw(ctx context.Context, c *fsmpb.Cancel) (cluster.Reply[*fsmpb.Outcome], error)
}

// leaseNode tests for the type, not for the methods. A type that embeds a cluster.Node has them
// too, but they would bypass its own Acquire, Renew and Cancel.
func (s *Service) leaseNode() leaseNode {
	if n, ok := s.node.(*cluster.Node); ok {
		return n
	}
	return contextAdapter{s.node}
}

// contextAdapter passes options to a Node in the context.
type contextAdapter struct{ node Node }

func (a contextAdapter) AcquireWith(ctx context.Context, received time.Time, c *fsmpb.Acquire, o cluster.AcquireOptions) (cluster.Reply[*fsmpb.Outcome], error) {
	if o.Queued != nil {
		ctx = cluster.WhenQueued(ctx, o.Queued)
	}
	if o.Disconnected != nil {
		ctx = cluster.WithDisconnectCheck(ctx, o.Disconnected)
	}
	if o.Forwarded {
		ctx = cluster.Forwarded(ctx)
	}
	return a.node.Acquire(ctx, received, c)
}

func (a contextAdapter) RenewWith(ctx context.Context, rs []*fsmpb.Renewal, o cluster.RenewOptions) (cluster.Reply[[]*fsmpb.Outcome], error) {
	if o.Queued != nil {
		ctx = cluster.WhenQueued(ctx, o.Queued)
	}
	return a.node.Renew(ctx, rs)
}

func (a contextAdapter) Withdraw(ctx context.Context, c *fsmpb.Cancel) (cluster.Reply[*fsmpb.Outcome], error) {
	return a.node.Cancel(cluster.Withdrawing(ctx), time.Now(), c)
}
