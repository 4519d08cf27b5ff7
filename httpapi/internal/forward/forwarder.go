// Package forward passes a request to the leader, and its answer back. A node that is cut off from
// the leader finds a way through its peers.
package forward

import (
	"context"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/time/rate"

	"fencepost/cluster"
	"fencepost/cluster/certs"
	"fencepost/fsm"
	"fencepost/httpapi/access"
	"fencepost/internal/peers"
)

const (
	AnswerBound    = 30 * time.Second // for the header of the answer; see Request.Patience
	maxAnswerBytes = 4 << 20          // of a mutation: documents, no values
	// defaultTimeout is that of questions to other nodes, for a node that has no monitor of its own.
	defaultTimeout = 2 * time.Second
)

// Node is the node that forwards.
type Node interface {
	Status() cluster.Status
	Read(ctx context.Context, stale bool, see func(*fsm.State)) (cluster.ReadInfo, error)
}

// A Forwarder is safe for concurrent use; the caller must Close it.
type Forwarder struct {
	node      Node
	transport http.RoundTripper
	long      http.RoundTripper // for requests that stay open
	access    *access.Source    // nil: no permissions
	log       hclog.Logger
	underway  *underway
	lingering atomic.Int32  // see limitLingering
	closes    *rate.Limiter // see ShouldClose
	monitor   *peers.Monitor
	monitored bool   // the monitor runs
	stop      func() // ends it, if it is the Forwarder's own
}

// Options are those of httpapi.Options that forwarding needs.
type Options struct {
	Nodes  http.RoundTripper
	TLS    *certs.Source
	Access *access.Source
	Peers  interface{ PeerURLs() []string }
	Log    hclog.Logger
}

// New makes a Forwarder. If Peers is a cluster.Node, it shares that node's monitor and connections.
// Without Peers it finds no detours.
func New(node Node, o Options) *Forwarder {
	f := &Forwarder{node: node, access: o.Access, log: o.Log, monitored: o.Peers != nil, stop: func() {}}
	if shared, ok := o.Peers.(interface{ PeerMonitor() *peers.Monitor }); ok {
		f.monitor = shared.PeerMonitor()
	} else {
		f.monitor, f.stop = startMonitor(node, o)
	}
	f.transport = o.Nodes
	f.long = o.Nodes
	if f.transport == nil {
		f.transport = f.monitor.Client()
		f.long = f.monitor.Client().ForLongRequests()
	}
	f.closes = rate.NewLimiter(closesPerSecond, closesAtOnce)
	f.underway = newUnderway(f.hopInUse)
	return f
}

// startMonitor is for a node that has none. That monitor knows nothing of Raft, and only finds detours.
func startMonitor(node Node, o Options) (_ *peers.Monitor, stop func()) {
	if o.Nodes == nil {
		o.Nodes = peers.NewTransport(o.TLS, defaultTimeout)
	}
	sign := func(r *http.Request) {
		if o.Access != nil {
			SignNode(o.Access, r)
		}
	}
	view := func() peers.View {
		s := node.Status()
		return peers.View{Name: s.Name, ClusterID: s.ClusterID, Leader: peers.Leader{URL: s.LeaderURL, IsSelf: s.IsLeader}}
	}
	cfg := peers.Config{Client: peers.NewClient(o.Nodes, o.TLS, sign, defaultTimeout), View: view, Log: o.Log}
	if o.Peers == nil {
		return peers.NewMonitor(cfg), func() {}
	}
	cfg.URLs = o.Peers.PeerURLs
	monitor := peers.NewMonitor(cfg)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { monitor.Run(ctx) })
	return monitor, func() {
		cancel()
		running.Wait()
		cfg.Client.CloseIdleConnections()
	}
}

// NoteRequest counts a request that has arrived, which tells an overloaded leader from an unreachable one.
func (f *Forwarder) NoteRequest() { f.monitor.NoteRequest() }

// MembersDigest is the value of wire.HeaderMembers, or "".
func (f *Forwarder) MembersDigest() string { return f.monitor.MembersDigest() }

// Close ends the requests that are under way, and drops idle connections.
func (f *Forwarder) Close() {
	f.underway.close()
	f.stop()
	(&http.Client{Transport: f.transport}).CloseIdleConnections()
}

// A Request is one that is to be forwarded.
type Request struct {
	*http.Request
	ID        string         // for logs
	Principal string         // that asks,
	Client    string         // and its address
	Status    cluster.Status // of this node; it is renewed if the request has waited
	Content   []byte         // the body, which has been read,
	Streamed  bool           // unless it is passed on as it comes
	// Patience is how long the request asks to be kept waiting: the leader gets so much longer to answer.
	Patience time.Duration
	// Moves says that it changes the leader itself: another one is no sign of trouble.
	Moves bool
	// KeyLife is not 0 if the request lacks an Idempotency-Key. Key is then set to one that lasts so long.
	KeyLife time.Duration
	Key     string
	// Begin, if not nil, writes the header of a successful read, and returns where its body goes.
	Begin func() io.Writer

	leastIndex uint64 // what another node's answer has to reflect to be passed on
}

func (q *Request) mutation() bool { return q.Method != http.MethodGet && q.Method != http.MethodHead }

// staysOpen reports whether the request is a wait, a watch or a transfer.
func (q *Request) staysOpen() bool { return q.Patience > 0 || q.Begin != nil || q.Streamed }
