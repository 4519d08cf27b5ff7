package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/datadir"
	"fencepost/cluster/internal/logcheck"
	"fencepost/cluster/mirror"
	"fencepost/cluster/storage"
	"fencepost/cluster/transport"
)

// An inspector lets the simulator look inside a node. If StandIns.Logs implements it, OpenOn uses it as the
// inspector.
type inspector interface {
	// WrapFSM returns the state machine that Raft is given in place of the node's.
	WrapFSM(raft.FSM) raft.FSM
	// Started is called with the node's Raft instance, before that receives any message.
	Started(*raft.Raft)
}

// StandIns are the fakes that replace a node's disk, network and clock in a simulation (scripts/tests/sim). The
// rest of the node is the same as with Open.
type StandIns struct {
	ID, ClusterID string            // the node's Raft id, and its cluster's id
	Voters        map[string]string // Raft addresses by id; if the log is empty, the node forms a cluster of these

	Logs      raft.LogStore // entries count as durable once it has stored them
	Stable    raft.StableStore
	HasRoom   func([]*raft.Log) bool // reports whether the entries surely fit into Logs; nil means that they always do
	Snapshots raft.SnapshotStore
	Transport transport.Network

	Peers http.RoundTripper // reaches the other nodes' APIs; if nil, none can be reached
	Clock func() time.Time  // the monotonic clock that drives the cluster clock; nil means time.Now

	MirrorPieceItems int // lets a small state take several pieces of a mirror; 0 means mirror.PieceItems

	schema *schema // lets tests pretend that the node knows other log formats; nil means this program's
}

// noPeers is an HTTP transport on which every request fails.
type noPeers struct{}

func (noPeers) RoundTrip(*http.Request) (*http.Response, error) {
	return nil, errors.New("no other node's API can be reached")
}

// OpenOn is like Open, but starts a member of a cluster on the fakes in s. As Open does, it refuses a log whose term,
// snapshot and entries are inconsistent. The caller must Close the node, and then the transport.
func OpenOn(cfg Config, s StandIns) (*Node, error) {
	if cfg.Exit == nil {
		return nil, fmt.Errorf("%w: Exit is not set", ErrConfig)
	}
	if err := logcheck.CheckStores(s.Logs, s.Stable, s.Snapshots); err != nil {
		return nil, fmt.Errorf("check the stored log: %w", err)
	}
	n := newNode(cfg, cmp.Or[http.RoundTripper](s.Peers, noPeers{}))
	n.identity.Set(datadir.Identity{Name: cfg.Name, ID: s.ID, ClusterID: s.ClusterID})
	if s.Clock != nil {
		n.lead.clock = s.Clock
	}
	n.mirrors = mirror.NewSource(n.machine, cmp.Or(s.MirrorPieceItems, mirror.PieceItems))
	if s.schema != nil {
		n.proposer.schema = *s.schema
	}
	n.startLoopsBeforeRaft()
	store := storage.New(s.Logs, s.Stable, s.Snapshots, s.HasRoom, storage.Options{Exit: cfg.Exit, Log: n.cfg.Logger, DiskFull: n.metrics.diskFull})
	stopWatching := store.Watch(cfg.DiskBound, cfg.Exit) // calls Exit if a write to the log hangs
	p := &parts{store: store, transport: s.Transport, close: func() error { defer stopWatching(); return store.Close() }}
	p.inspector, _ = s.Logs.(inspector)
	for id, addr := range s.Voters {
		p.bootstrap = append(p.bootstrap, datadir.Server{ID: id, Addr: addr})
	}
	if err := n.startRaftOn(p); err != nil {
		return nil, errors.Join(err, n.Close(), p.close())
	}
	mb := n.life.Member()
	// Keep the node's member record up to date. n.startRaftOn starts this loop only for a node with a data directory.
	n.wg.Go(func() { n.registrar.register(n.life.Serving, mb) })
	return n, nil
}
