package memcluster

import (
	"context"
	"io"
	"time"

	"fencepost/cluster"
	"fencepost/cluster/backup"
	"fencepost/cluster/feed"
	"fencepost/cluster/mirror"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// Node is the Node that package httpapi needs. A test that needs another answer embeds
// it, and has the method itself.
type Node struct {
	*Cluster
	name string
}

func (n *Node) Status() cluster.Status {
	n.mu.Lock()
	defer n.mu.Unlock()
	return cluster.Status{
		Name: n.name, ID: n.name + "-id", ClusterID: n.ID, IsLeader: true, LeaderURL: "http://" + n.leader, Term: 1,
		Index: n.state.Index(), ClockMS: n.state.ClockMS(), Watchers: n.Feed.Watchers(),
	}
}

func (n *Node) Acquire(ctx context.Context, received time.Time, a *fsmpb.Acquire, options cluster.AcquireOptions) (cluster.Reply[*fsmpb.Outcome], error) {
	r := n.Apply(&fsmpb.Command{Op: &fsmpb.Command_Acquire{Acquire: a}})
	if options.Placed != nil {
		options.Placed()
	}
	if r.Outcome.Code != fsmpb.Code_CODE_QUEUED {
		return r, nil
	}
	if options.Queued != nil {
		options.Queued()
	}
	for {
		n.mu.Lock()
		d, ok := n.decided[fsm.RequestKey(a.Principal, a.Request)]
		changed := n.changed
		n.mu.Unlock()
		if ok && d.Index > r.Index {
			d.Waited = time.Since(received)
			return d, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return r, cluster.ErrOutcomeUnknown
		}
	}
}

func (n *Node) Claim(*fsmpb.Acquire, uint64) bool { return true }
func (n *Node) Unclaim(*fsmpb.Acquire, uint64)    {}

func (n *Node) Cancel(_ context.Context, _ time.Time, c *fsmpb.Cancel) (cluster.Reply[*fsmpb.Outcome], error) {
	return n.Apply(&fsmpb.Command{Op: &fsmpb.Command_Cancel{Cancel: c}}), nil
}

// Withdraw is a plain Cancel here: unlike a real node, it does not spare a delivered lease.
func (n *Node) Withdraw(ctx context.Context, c *fsmpb.Cancel) (cluster.Reply[*fsmpb.Outcome], error) {
	return n.Cancel(ctx, time.Now(), c)
}

func (n *Node) Release(_ context.Context, _ time.Time, r *fsmpb.Release) (cluster.Reply[*fsmpb.Outcome], error) {
	return n.Apply(&fsmpb.Command{Op: &fsmpb.Command_Release{Release: r}}), nil
}

func (n *Node) Write(_ context.Context, _ time.Time, w *fsmpb.Write) (cluster.Reply[*fsmpb.Outcome], error) {
	return n.Apply(&fsmpb.Command{Op: &fsmpb.Command_Write{Write: w}}), nil
}

// Renew refuses what is lost without an entry, as a real node does.
func (n *Node) Renew(_ context.Context, rs []*fsmpb.Renewal, _ cluster.RenewOptions) (reply cluster.Reply[[]*fsmpb.Outcome], err error) {
	live := &fsmpb.Renew{}
	n.See(func(s *fsm.State) {
		for _, r := range rs {
			if s.TimeLeftMS(r.Name, r.Token) > 0 {
				live.Renewals = append(live.Renewals, r)
				reply.Outcome = append(reply.Outcome, nil)
			} else {
				reply.Outcome = append(reply.Outcome, s.LeaseLostOutcome(r.Name, r.Token))
			}
		}
		reply.Index = s.Index()
	})
	if len(live.Renewals) == 0 {
		return reply, nil
	}
	decided := n.Apply(&fsmpb.Command{Op: &fsmpb.Command_Renew{Renew: live}})
	reply.Index = decided.Index
	for i, o := range reply.Outcome {
		if o == nil {
			reply.Outcome[i], decided.Outcome.Renewals = decided.Outcome.Renewals[0], decided.Outcome.Renewals[1:]
		}
	}
	return reply, nil
}

func (n *Node) Read(_ context.Context, _ bool, see func(*fsm.State)) (info cluster.ReadInfo, err error) {
	n.Advance()
	n.See(func(s *fsm.State) {
		see(s)
		info.Index = s.Index()
	})
	return info, nil
}

func (n *Node) Mirror(o mirror.Options) (*mirror.Mirror, error) {
	watcher, err := n.Watch(0, o.Selection())
	if err != nil {
		return nil, err
	}
	return n.mirrors.Open(watcher, o), nil
}

func (n *Node) Watch(from uint64, selection feed.Selection) (*feed.Watcher, error) {
	return n.Feed.Watch(from, selection)
}

func (n *Node) EventsSince(t time.Time, renewals bool) (from uint64, kept time.Time, complete bool) {
	return n.Feed.Since(t, renewals)
}

// History is always empty.
func (n *Node) History(context.Context, cluster.HistoryQuery) (cluster.HistoryAnswer, error) {
	return cluster.HistoryAnswer{}, nil
}

func (n *Node) Problems() []string { return nil }

func (n *Node) Members(context.Context) (ms []cluster.Member, err error) {
	n.See(func(s *fsm.State) {
		for _, m := range s.Nodes() {
			ms = append(ms, cluster.Member{Name: m.Name, ID: m.Id, HTTPAddr: m.HttpAddr, Voter: true, Healthy: true, Leader: m.Name == n.leader})
		}
	})
	return ms, nil
}

func (n *Node) Backup() (b *backup.Backup, err error) {
	n.See(func(s *fsm.State) { b = backup.New(s.Snapshot(), "c1", time.Now(), func() {}) })
	return b, nil
}

func (n *Node) Spool(upload io.Reader, _ *fsmpb.Request) (*backup.Spool, error) {
	return backup.NewSpool("", 1<<30, upload, nil)
}

func (n *Node) Restore(context.Context, *backup.Spool, cluster.RestoreOptions) (cluster.Restored, error) {
	return cluster.Restored{}, cluster.ErrNoLeader
}

func (n *Node) Join(context.Context, *fsmpb.Node) error          { return cluster.ErrNoLeader }
func (n *Node) Correct(context.Context, *fsmpb.Node) error       { return cluster.ErrNoLeader }
func (n *Node) Remove(context.Context, string, bool) error       { return cluster.ErrNoLeader }
func (n *Node) Transfer(context.Context, string) (string, error) { return "", cluster.ErrNoLeader }
func (n *Node) PeerStatus() cluster.PeerStatus {
	return cluster.PeerStatus{Name: n.name, ID: n.name + "-id", ClusterID: "c1"}
}
func (n *Node) Ready() error { return nil }
func (n *Node) Live() error  { return nil }
