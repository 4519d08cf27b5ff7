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
	"fencepost/cluster/storage"
	"fencepost/cluster/transport"
)

// An inspector is how the simulator looks inside a node. OpenOn uses the log store as one, if it has these methods.
type inspector interface {
	// WrapFSM returns the state machine that Raft is given in place of the node's.
	WrapFSM(raft.FSM) raft.FSM
	// Started is called with the node's Raft, before that gets any message.
	Started(*raft.Raft)
}

// StandIns take the place of disk, network and clock in a simulation (scripts/tests/sim).
// The rest of the node is the one that Open makes.
type StandIns struct {
	ID, ClusterID string
	Voters        map[string]string // Raft id to Raft address: forms the cluster, if the log is empty

	Logs      raft.LogStore // what it has stored is durable
	Stable    raft.StableStore
	HasRoom   func([]*raft.Log) bool // false: Logs may find the disk full; nil: it never does
	Snapshots raft.SnapshotStore
	Transport transport.Network

	Peers http.RoundTripper // to the other nodes' APIs; nil: none can be reached
	Clock func() time.Time  // monotonic, by which the cluster clock moves; nil: time.Now

	schema *schema // nil: this program's
}

// noPeers is the way to nobody.
type noPeers struct{}

func (noPeers) RoundTrip(*http.Request) (*http.Response, error) {
	return nil, errors.New("no other node's API can be reached")
}

// OpenOn starts a node of a cluster on stand-ins. Like Open, it refuses a log whose term, snapshot
// and entries do not fit together. The caller must Close the node, and then the transport.
func OpenOn(cfg Config, s StandIns) (*Node, error) {
	if cfg.Exit == nil {
		return nil, fmt.Errorf("%w: Exit is not set", ErrConfig)
	}
	if err := logcheck.CheckStores(s.Logs, s.Stable, s.Snapshots); err != nil {
		return nil, fmt.Errorf("check the stored log: %w", err)
	}
	n := newNode(cfg, cmp.Or[http.RoundTripper](s.Peers, noPeers{}))
	n.identity.id = datadir.Identity{Name: cfg.Name, ID: s.ID, ClusterID: s.ClusterID}
	if s.Clock != nil {
		n.lead.clock = s.Clock
	}
	if s.schema != nil {
		n.proposer.schema = *s.schema
	}
	n.start()
	store := storage.New(s.Logs, s.Stable, s.Snapshots, s.HasRoom, storage.Options{Exit: cfg.Exit, Log: n.cfg.Logger, DiskFull: n.metrics.diskFull})
	stopWatching := store.Watch(cfg.DiskBound, cfg.Exit)
	p := &parts{store: store, transport: s.Transport, close: func() error { defer stopWatching(); return store.Close() }}
	p.inspector, _ = s.Logs.(inspector)
	for id, addr := range s.Voters {
		p.bootstrap = append(p.bootstrap, datadir.Server{ID: id, Addr: addr})
	}
	if err := n.run(p); err != nil {
		return nil, errors.Join(err, n.Close(), p.close())
	}
	mb := n.life.member.Load()
	n.wg.Go(func() { n.registrar.register(n.life.serving, mb) })
	return n, nil
}
