package testbed

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"sync"
	"time"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/check"
)

// ProxyClient begins the name under which a proxy's own exchanges are recorded: the
// repetitions, and what was held and came late. They are requests that no client
// sent, with the Idempotency-Key of one that a client did send.
const ProxyClient = "proxy/"

// A BadReply is what a ReplyProxy does to a request.
type BadReply int

const (
	AnswerLost    BadReply = iota
	askedTwice             // at once; the client hears one answer
	HeldBack               // the client hears nothing, and the node is asked later
	BadReplyKinds          // how many there are
)

func (b BadReply) String() string {
	return [...]string{"answer lost", "asked twice", "held and sent late"}[b]
}

// A ReplyProxy stands between clients and one node's API, and passes on all but
// what it is told to spoil. Watches do not come this way. It refuses streams, and
// itself sends half of the short requests on streams.
type ReplyProxy struct {
	Node   *Node
	server http.Server
	addr   string
	pass   http.RoundTripper
	own    http.RoundTripper // recorded

	mu   sync.Mutex // guards next
	next *Order
}

// An Order is for the next mutation. met is closed when that has come; send, until
// then nil, sends what was held and waits for all that is under way.
type Order struct {
	what BadReply
	Met  chan struct{}
	Path string
	Send func(context.Context)
}

func newReplyProxy(n *Node, addr string, recorder *check.Recorder) (*ReplyProxy, error) {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, err
	}
	fresh := func() http.RoundTripper {
		return check.BothWays(&http.Transport{DisableCompression: true, MaxIdleConnsPerHost: 64}, rand.Uint64())
	}
	p := &ReplyProxy{Node: n, addr: l.Addr().String(), pass: fresh(), own: recorder.Transport(ProxyClient+n.Name, fresh())}
	p.server.Handler = p
	go p.server.Serve(l)
	return p, nil
}

func (p *ReplyProxy) url() string { return "http://" + p.addr }

func (p *ReplyProxy) close() { p.server.Close() }

// Order spoils the next mutation.
func (p *ReplyProxy) Order(what BadReply) *Order {
	o := &Order{what: what, Met: make(chan struct{})}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.next != nil {
		return nil // in its place this one would let the other wait for ever
	}
	p.next = o
	return o
}

// Cancel takes an order back that nothing has met; false: it was met.
func (p *ReplyProxy) Cancel(o *Order) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.next != o {
		return false
	}
	p.next = nil
	return true
}

func (p *ReplyProxy) take(q *http.Request) *Order {
	if q.Method == http.MethodGet {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	o := p.next
	p.next = nil
	return o
}

func (p *ReplyProxy) ServeHTTP(w http.ResponseWriter, q *http.Request) {
	if q.URL.Path == wire.StreamPath {
		http.NotFound(w, q)
		return
	}
	body, err := io.ReadAll(q.Body)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	o := p.take(q)
	if o == nil {
		p.relay(w, q, body)
		return
	}
	o.Path = q.Method + " " + q.URL.Path
	header := q.Header.Clone()
	again := func(ctx context.Context) {
		if resp, err := p.own.RoundTrip(p.request(ctx, q.Method, q.URL.RequestURI(), header, body)); err == nil {
			resp.Body.Close()
		}
	}
	switch o.what {
	case AnswerLost:
		o.Send = func(context.Context) {}
		// The client is still there, and will hear nothing: neither the exchange
		// here nor its answer is anything that it saw, so neither is recorded.
		if resp, err := p.pass.RoundTrip(p.request(q.Context(), q.Method, q.URL.RequestURI(), header, body)); err == nil {
			io.Copy(io.Discard, resp.Body)
			resp.Body.Close()
		}
		close(o.Met)
	case askedTwice:
		done := make(chan struct{})
		o.Send = func(ctx context.Context) {
			select {
			case <-done:
			case <-ctx.Done():
			}
		}
		go func() {
			defer close(done)
			ctx, cancel := context.WithTimeout(context.Background(), LateBound)
			defer cancel()
			again(ctx)
		}()
		close(o.Met)
		p.relay(w, q, body)
		return
	case HeldBack:
		o.Send = again
		close(o.Met)
	}
	panic(http.ErrAbortHandler) // the connection ends without a word
}

func (p *ReplyProxy) request(ctx context.Context, method, uri string, header http.Header, body []byte) *http.Request {
	q, err := http.NewRequestWithContext(ctx, method, p.Node.URL()+uri, bytes.NewReader(body))
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	q.Header = header.Clone()
	return q
}

// relay asks the node, and ends as it does.
func (p *ReplyProxy) relay(w http.ResponseWriter, q *http.Request, body []byte) {
	resp, err := p.pass.RoundTrip(p.request(q.Context(), q.Method, q.URL.RequestURI(), q.Header, body))
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	defer resp.Body.Close()
	got, err := io.ReadAll(resp.Body)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	maps.Copy(w.Header(), resp.Header)
	w.WriteHeader(resp.StatusCode)
	w.Write(got) // the client may have gone
}

// Bounds of an order: how long until a request meets it, and how long what is sent
// late may take.
const (
	MetBound  = 500 * time.Millisecond
	LateBound = 10 * time.Second
)

// AddProxies puts a proxy before each node.
func (c *Cluster) AddProxies(inside bool) error {
	for i, n := range c.Nodes {
		addr := proxyAddr(i) + ":0"
		if inside {
			addr = fmt.Sprintf("%s:%d", proxyAddr(i), httpPort)
		}
		p, err := newReplyProxy(n, addr, c.Recorder)
		if err != nil {
			return errors.Join(fmt.Errorf("proxy before %s: %w", n.Name, err), c.CloseProxies())
		}
		c.Proxies = append(c.Proxies, p)
	}
	return nil
}

func (c *Cluster) CloseProxies() error {
	for _, p := range c.Proxies {
		p.close()
	}
	return nil
}
