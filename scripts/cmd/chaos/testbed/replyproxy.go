//go:build linux

package testbed

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"fencepost/scripts/testkit/check"
	"fencepost/scripts/testkit/faultproxy"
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
	Node  *Node
	proxy *faultproxy.Proxy
	front *faultproxy.Front
	own   http.RoundTripper // recorded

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

// newReplyProxy takes the TLS configurations for its own port and for the node's. Both are nil, or neither.
func newReplyProxy(n *Node, addr string, recorder *check.Recorder, serverTLS, clientTLS *tls.Config) (*ReplyProxy, error) {
	fresh := func() http.RoundTripper {
		t := check.BothWays(&http.Transport{DisableCompression: true, MaxIdleConnsPerHost: 64, TLSClientConfig: clientTLS}, rand.Uint64())
		if clientTLS != nil {
			return overTLS{t}
		}
		return t
	}
	p := &ReplyProxy{
		Node:  n,
		front: &faultproxy.Front{Address: addr, Node: n.HTTP, TLS: serverTLS},
		own:   recorder.Transport(ProxyClient+n.Name, fresh()),
	}
	p.proxy = faultproxy.New(faultproxy.Config{Transport: fresh(), Default: p.serve})
	if err := p.proxy.Open(p.front); err != nil {
		return nil, err
	}
	return p, nil
}

// overTLS sends the requests of package faultproxy, which are all for http URLs, with https.
type overTLS struct{ next http.RoundTripper }

func (t overTLS) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.URL.Scheme = "https"
	return t.next.RoundTrip(r)
}

func (p *ReplyProxy) url() string { return p.front.URL() }

func (p *ReplyProxy) close() { p.proxy.Down() }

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

// serve carries out the order that a request meets, if any.
func (p *ReplyProxy) serve(x *faultproxy.Exchange) {
	o := p.take(x.Request)
	if o == nil {
		faultproxy.Pass(x)
		return
	}
	o.Path = x.Method + " " + x.URL.Path
	again := func(ctx context.Context) { x.AskVia(ctx, p.own) }
	switch o.what {
	case AnswerLost:
		o.Send = func(context.Context) {}
		// The client is still there, and will hear nothing: neither the exchange
		// here nor its answer is anything that it saw, so neither is recorded.
		x.Ask(x.Context())
		close(o.Met)
		faultproxy.Reset(x)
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
		faultproxy.Pass(x)
	case HeldBack:
		o.Send = again
		close(o.Met)
		faultproxy.Reset(x)
	}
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
		serverTLS, err := c.launcher.ProxyTLS(proxyAddr(i))
		if err != nil {
			return errors.Join(err, c.CloseProxies())
		}
		p, err := newReplyProxy(n, addr, c.Recorder, serverTLS, c.launcher.TLS)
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
