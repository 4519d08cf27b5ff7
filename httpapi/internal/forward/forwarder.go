// Package forward passes a request to the leader, and its answer back. A node that is cut off from
// the leader finds a way through its peers.
package forward

import (
	"context"
	"io"
	"net/http"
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
	Read(ctx context.Context, stale bool, visit func(*fsm.State)) (cluster.ReadInfo, error)
}

// A Forwarder is safe for concurrent use; the caller must Close it.
type Forwarder struct {
	node      Node
	transport http.RoundTripper
	long      http.RoundTripper // for requests that stay open
	access    *access.Source    // nil: no permissions
	log       hclog.Logger
	inFlight  *inFlight     // cancels forwarded requests when the leader changes
	lingering atomic.Int32  // see limitLingering
	closes    *rate.Limiter // see ShouldClose
	monitor   *peers.Monitor
	monitored bool // the monitor runs
}

// Peers is a node that monitors the other nodes, such as a *cluster.Node.
type Peers interface {
	PeerMonitor() *peers.Monitor
}

// Options are those of httpapi.Options that forwarding needs.
type Options struct {
	Nodes  http.RoundTripper
	TLS    *certs.Source
	Access *access.Source
	Peers  Peers // may be nil
	Log    hclog.Logger
}

// New makes a Forwarder. If Peers is a cluster.Node, it shares that node's monitor and connections.
// Without Peers it finds no detours.
func New(node Node, o Options) *Forwarder {
	f := &Forwarder{node: node, access: o.Access, log: o.Log, monitored: o.Peers != nil}
	if f.monitored {
		f.monitor = o.Peers.PeerMonitor()
	} else {
		f.monitor = idleMonitor(node, o)
	}
	f.transport = o.Nodes
	f.long = o.Nodes
	if f.transport == nil {
		f.transport = f.monitor.Client()
		f.long = f.monitor.Client().ForLongRequests()
	}
	f.closes = rate.NewLimiter(closesPerSecond, closesAtOnce)
	// hopInUse returns the URL of the current hop. Requests that were sent to any other are cancelled.
	f.inFlight = newInFlight(f.hopInUse)
	return f
}

// idleMonitor returns the monitor for a Forwarder without Options.Peers. It provides the connections, but never runs.
func idleMonitor(node Node, o Options) *peers.Monitor {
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
	return peers.NewMonitor(peers.Config{Client: peers.NewClient(o.Nodes, o.TLS, sign, defaultTimeout), View: view, Log: o.Log})
}

// NoteRequest counts a request that has arrived, which tells an overloaded leader from an unreachable one.
func (f *Forwarder) NoteRequest() { f.monitor.NoteRequest() }

// MembersDigest is the value of wire.HeaderMembers, or "".
func (f *Forwarder) MembersDigest() string { return f.monitor.MembersDigest() }

// Close ends the requests that are under way, and drops idle connections.
func (f *Forwarder) Close() {
	f.inFlight.close()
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

	minIndex uint64 // a successful answer to a read must reflect at least this log index; 0 accepts any
}

func (req *Request) isMutation() bool {
	return req.Method != http.MethodGet && req.Method != http.MethodHead
}

// staysOpen reports whether the request may take long: a wait, a watch or a streamed upload.
func (req *Request) staysOpen() bool { return req.Patience > 0 || req.Begin != nil || req.Streamed }
