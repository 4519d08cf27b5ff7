package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/backup"
	"fencepost/cluster/datadir"
	"fencepost/cluster/feed"
	"fencepost/cluster/recovery"
	"fencepost/cluster/storage"
	"fencepost/cluster/transport"
	"fencepost/fsm"
)

// closeBound is how long a node may take to stop. Until Raft has stopped, a
// leader sends heartbeats, and nobody takes over.
const closeBound = 15 * time.Second

// handOverLook is how often a stopping leader looks whether it still leads.
const handOverLook = 2 * time.Millisecond

// Node is one node of a cluster. All its methods may be called at any time and
// from any goroutine; before it is a member they answer ErrNoLeader.
//
// It consists of parts with one job each. A part may use those above it.
type Node struct {
	*self       // what a node knows of itself
	*leadership // whether it leads, and what the cluster clock says
	*requests   // what clients ask for: commands and reads
	*membership // who is in the cluster, and who leads it
	*restores   // backups

	unfit     chan struct{} // buffer of one: a certificate expires
	close     context.CancelFunc
	wg        sync.WaitGroup
	closeOnce sync.Once
	closeErr  error
}

// member is the part of a node that exists once it is of a cluster.
type member struct {
	raft      *raft.Raft
	transport *transport.Transport
	store     *storage.Store
	notify    chan bool
	health    *health
	close     func() error // store and transport
}

// Open starts a node and returns at once; it finds or forms its cluster in the
// background. The caller must Close it.
func Open(cfg Config) (*Node, error) {
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	dir, err := datadir.Open(cfg.DataDir)
	if err != nil {
		return nil, err
	}
	if err := recovery.Finish(cfg.DataDir); err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	n := newNode(cfg)
	n.dir = dir
	if err := backup.ClearSpools(cfg.DataDir); err != nil {
		n.log.Warn("removing an abandoned upload failed", "error", err)
	}
	if n.id, err = dir.Identity(cfg.Name); err != nil {
		dir.Close()
		return nil, err
	}
	n.start()
	n.warnOfOpenPort()
	if n.id.Removed {
		n.removed.Store(true)
		n.logRemoved()
		return n, nil
	}
	if n.id.ClusterID == "" {
		n.wg.Go(func() { n.findCluster(n.closed) })
		return n, nil
	}
	if err := n.rejoin(); err != nil {
		n.Close()
		return nil, err
	}
	return n, nil
}

func newNode(cfg Config) *Node {
	s := &self{cfg: cfg, log: cfg.Logger, metrics: newMetrics(), started: time.Now()}
	l := newLeadership(s)
	q := newRequests(s, l)
	n := &Node{
		self: s, leadership: l, requests: q, membership: newMembership(s, l, q), restores: newRestores(s, l, q),
		unfit: make(chan struct{}, 1),
	}
	n.askPeer = func(ctx context.Context, url string) (PeerStatus, error) { return n.peers.ask(ctx, url) }
	s.metrics.registry.MustRegister(s.expiry()...)
	s.metrics.registry.MustRegister(newGauges(n), UsageCollector(s.usages))
	s.machine = newMachine(q.committed, s.broken, feed.New(cfg.WatchHistory, cfg.MaxWatchers))
	s.closed, n.close = context.WithCancel(context.Background())
	return n
}

// start begins the work that does not need Raft to be there yet.
func (n *Node) start() {
	n.wg.Go(func() {
		n.pauses.watch(n.closed, func() {
			n.metrics.pauses.Inc()
			n.dropReady()
		})
	})
	n.wg.Go(func() { n.share(n.closed, n.renewals) })
	n.wg.Go(func() { n.share(n.closed, n.writes) })
	n.wg.Go(func() { n.runConfirms(n.closed) })
	n.wg.Go(func() { n.tendWatches(n.closed) })
	if n.cfg.MeasureMemory != nil {
		n.wg.Go(func() { n.watchMemory(n.closed) })
	}
	if n.dir != nil {
		n.wg.Go(func() { n.watchDiskSpace(n.closed) })
	}
	if len(n.certificates()) > 0 {
		n.wg.Go(func() { n.tendCertificates(n.closed) })
	}
}

// join opens the stores of a data directory that is of a cluster, and runs.
func (n *Node) join() error {
	p, err := n.openParts()
	if err != nil {
		return err
	}
	if err := n.run(p); err != nil {
		return errors.Join(err, p.close())
	}
	return nil
}

// run makes the node a member.
func (n *Node) run(p *parts) error {
	notify := make(chan bool, 16)
	conf := n.raftConfig(notify)
	n.machine.waitWritten = p.store.WaitWritten
	if len(p.bootstrap) > 0 {
		var c raft.Configuration
		for _, s := range p.bootstrap {
			c.Servers = append(c.Servers, raft.Server{ID: raft.ServerID(s.ID), Address: raft.ServerAddress(s.Addr)})
		}
		if err := raft.BootstrapCluster(conf, p.store, p.store, p.store.Snapshots, p.transport, c); err != nil && !errors.Is(err, raft.ErrCantBootstrap) {
			return fmt.Errorf("form cluster: %w", err)
		}
	}
	var at atomic.Pointer[raft.Raft]
	follows := func() bool {
		r := at.Load()
		return r != nil && r.State() == raft.Follower
	}
	peers := transport.New(n.closed, p.transport, transport.Node{
		Now: n.wall, CommitLimit: p.store.CommitLimit, Leads: n.leadsNode, Raft: at.Load, SnapshotIdle: n.cfg.RPC,
		HandleHeartbeat: func(term uint64, handle func()) bool { return p.store.HandleHeartbeat(term, follows, handle) },
	})
	r, err := raft.NewRaft(conf, n.machine, p.store, p.store, stoppableSnapshots{p.store.Snapshots, n.closed}, peers)
	at.Store(r)
	if err != nil {
		peers.Close()
		return fmt.Errorf("start raft: %w", err)
	}
	var of string
	n.machine.view(func(s *fsm.State) { of = s.ClusterID() })
	if own := n.identity().ClusterID; of != "" && of != own {
		return errors.Join(fmt.Errorf("the data directory's snapshot is of cluster %s, its node.json of %s", of, own), r.Shutdown().Error())
	}
	mb := &member{raft: r, transport: peers, store: p.store, notify: notify, health: watchHealth(r), close: p.close}
	n.member.Store(mb)
	work := &leaderWork{n.self, n.leadership, n.requests, n.membership}
	n.wg.Go(func() { work.followLeadership(n.closed, mb) })
	n.wg.Go(func() { mb.health.run(n.closed, n.metrics.leaderChanges.Inc) })
	n.wg.Go(func() { work.watchCommits(n.closed, mb) })
	n.wg.Go(func() { n.compact(n.closed, mb) })
	n.wg.Go(func() { n.tendFitness(n.closed, mb) })
	if n.dir != nil {
		n.wg.Go(func() { n.register(n.closed, mb) })
	}
	return nil
}

// Close hands leadership over if it can, ends what is in flight as unknown, and
// closes the stores. It may be called again.
func (n *Node) Close() error {
	n.closeOnce.Do(func() { n.closeErr = n.shutDown() })
	return n.closeErr
}

func (n *Node) shutDown() error {
	n.closing.Store(true)
	n.machine.feed.End(ErrShuttingDown)
	bound := time.AfterFunc(closeBound, func() { n.cfg.Exit("stopping has taken longer than " + closeBound.String()) })
	defer bound.Stop()
	n.gate.close(ErrShuttingDown)
	n.ready.hold() // before the transfer: others may lead any moment
	mb := n.member.Load()
	if mb != nil && mb.raft.State() == raft.Leader {
		n.handOver(mb)
	}
	n.close()
	n.wg.Wait()
	n.rememberOthers() // the last news of them, for when it is started again
	n.peers.client.CloseIdleConnections()
	var errs []error
	if mb = n.member.Load(); mb != nil {
		if err := mb.raft.Shutdown().Error(); err != nil {
			errs = append(errs, fmt.Errorf("shut down raft: %w", err))
		}
		mb.health.stop(mb.raft)
		errs = append(errs, mb.close())
	}
	if n.dir != nil {
		errs = append(errs, n.dir.Close())
	}
	return errors.Join(errs...)
}

// handOver gives leadership to a follower that has caught up, so that a planned
// stop costs milliseconds and not an election.
func (n *Node) handOver(mb *member) {
	ctx, cancel := context.WithTimeout(context.Background(), 4*n.cfg.Election)
	defer cancel()
	tried := map[string]int{}
	for mb.raft.State() == raft.Leader {
		asking, done := context.WithTimeout(ctx, n.cfg.Election) // of nodes that are down as well
		to, ok := n.successor(asking, mb, tried)
		done()
		if ok {
			tried[to.ID]++
			if n.stepDownFor(ctx, mb, to) == nil {
				return
			}
		}
		if !sleep(ctx, leaderRetry) {
			n.log.Warn("no other node took over leadership before this one stopped")
			return
		}
	}
}
