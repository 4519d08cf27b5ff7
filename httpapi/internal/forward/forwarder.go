// Package forward passes a request to the leader, and its answer back. A node that is cut off from
// the leader finds a way through its peers.
package forward

import (
	"context"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/hashicorp/go-hclog"

	"fencepost/cluster"
	"fencepost/cluster/certs"
	"fencepost/fsm"
	"fencepost/httpapi/access"
)

const (
	dialBound       = 2 * time.Second
	AnswerBound     = 30 * time.Second // for the header of the answer; see Request.Patience
	claimBound      = 2 * time.Second  // for the leader's word that the client may be answered
	idlePerNode     = 512              // connections kept for the next burst
	maxAnswerBytes  = 4 << 20          // of a mutation: documents, no values
	idleConnections = 90 * time.Second
)

// NewTransport connects to other nodes, over TLS unless secure is nil.
func NewTransport(secure *certs.Source) *http.Transport {
	t := &http.Transport{
		DialContext:         (&net.Dialer{Timeout: dialBound}).DialContext,
		MaxIdleConns:        0, // bounded per host, and hosts are few
		MaxIdleConnsPerHost: idlePerNode,
		IdleConnTimeout:     idleConnections,
		DisableCompression:  true, // the answer is passed on as it comes
	}
	if secure != nil {
		t.DialTLSContext = secure.DialTLS(dialBound)
	}
	return t
}

// Node is the node that forwards.
type Node interface {
	Status() cluster.Status
	Read(ctx context.Context, stale bool, see func(*fsm.State)) (cluster.ReadInfo, error)
}

// A Forwarder is safe for concurrent use; the caller must Close it.
type Forwarder struct {
	node      Node
	transport http.RoundTripper
	access    *access.Source // nil: no permissions
	log       hclog.Logger
	underway  *underway
	detours   *detours
}

// New makes a Forwarder. Without peers, which lists the URLs of the other nodes, it finds no detours.
func New(node Node, transport http.RoundTripper, source *access.Source, peers interface{ PeerURLs() []string }, log hclog.Logger) *Forwarder {
	f := &Forwarder{node: node, transport: transport, access: source, log: log, detours: &detours{log: log}}
	if peers != nil {
		f.detours.probes = &probes{node: node, peers: peers.PeerURLs, transport: transport, access: source}
	}
	f.underway = newUnderway(f.hopInUse)
	return f
}

// Close ends the requests that are under way, and drops idle connections.
func (f *Forwarder) Close() {
	f.underway.close()
	f.detours.close()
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
