// Package faultproxy injects faults between clients and servers. [Proxy] works on the requests of
// the HTTP API, and [TCP] on the connections of any protocol.
//
// A test injects a fault, acts, and then proves that the fault has landed:
//
//	lost := proxy.Inject(faultproxy.First(faultproxy.PathEndsWith("/acquire")), faultproxy.After(faultproxy.Reset))
//	grant, err := c.Grant(ctx, "job")
//	missed := lost.Applied(t)
package faultproxy

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"slices"
	"sync"
	"syscall"
	"time"

	"fencepost/scripts/testkit/poll"
)

// Config has the settings of a [Proxy]. The zero value works.
type Config struct {
	// Default handles the requests that match no fault. The default is [Pass].
	Default Action
	// Listen opens the listener of a front. The default is net.Listen.
	Listen func(network, address string) (net.Listener, error)
	// Transport sends requests to the nodes. The default reuses no connections, so it never resends a request.
	Transport http.RoundTripper
	// DisableKeepAlives closes a client's connection after each answer.
	// Go's transport silently resends a request whose reused connection breaks.
	DisableKeepAlives bool
	// HideNodes replaces the nodes' addresses in answers with those of their fronts,
	// so that no client finds a way around the proxy.
	HideNodes bool
	// Record keeps every request in memory, for [Proxy.Seen].
	Record bool
}

// A Proxy passes requests to nodes, except those that match a [Fault].
// It refuses to upgrade connections, so that clients send plain requests.
type Proxy struct {
	config Config

	mu     sync.Mutex // guards what follows, each front's server, and each fault's hits
	fronts []*Front
	faults []*Fault // newest first
	seen   []*Exchange
}

// A Front is the address at which the proxy stands in for one node.
type Front struct {
	Address string // host:port; Open replaces port 0 with the real one
	Node    string // host:port
	TLS     *tls.Config

	server *http.Server // nil while the proxy is down
}

// URL returns the endpoint that a client uses.
func (f *Front) URL() string {
	if f.TLS != nil {
		return "https://" + f.Address
	}
	return "http://" + f.Address
}

// New returns a proxy without fronts. End it with [Proxy.Down].
func New(config Config) *Proxy {
	if config.Default == nil {
		config.Default = Pass
	}
	if config.Listen == nil {
		config.Listen = net.Listen
	}
	if config.Transport == nil {
		config.Transport = &http.Transport{DisableKeepAlives: true, DisableCompression: true}
	}
	return &Proxy{config: config}
}

// Open adds a front. Without an address, it gets a free port of 127.0.0.1.
func (p *Proxy) Open(f *Front) error {
	listener, err := p.config.Listen("tcp4", cmp.Or(f.Address, "127.0.0.1:0"))
	if err != nil {
		return err
	}
	f.Address = listener.Addr().String()
	p.mu.Lock()
	p.fronts = append(p.fronts, f)
	p.mu.Unlock()
	p.start(f, listener)
	return nil
}

// Fronts lists the fronts in the order in which they were opened.
func (p *Proxy) Fronts() []*Front {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.fronts)
}

// Down closes all connections, and refuses new ones until [Proxy.Up].
func (p *Proxy) Down() {
	for _, f := range p.Fronts() {
		p.Close(f)
	}
}

// Close closes the connections of one front, and refuses new ones, as a node that has ended does.
func (p *Proxy) Close(f *Front) {
	p.mu.Lock()
	server := f.server
	f.server = nil
	p.mu.Unlock()
	if server != nil {
		server.Close()
	}
}

// Up listens at the same addresses again. Reserve their ports, or another process may take them meanwhile.
func (p *Proxy) Up() error {
	for _, f := range p.Fronts() {
		listener, err := p.listenAgain(f.Address)
		if err != nil {
			return err
		}
		p.start(f, listener)
	}
	return nil
}

// listenAgain waits until an address is free. A process that a parallel test is just starting has a
// copy of the closed listener, until it has loaded its program.
func (p *Proxy) listenAgain(address string) (listener net.Listener, err error) {
	_ = poll.Until(context.Background(), time.Minute, func() bool { // err tells the cause
		listener, err = p.config.Listen("tcp4", address)
		return !errors.Is(err, syscall.EADDRINUSE)
	})
	return listener, err
}

// Seen lists the matching requests that have arrived. It needs [Config.Record].
func (p *Proxy) Seen(match Match) []*Exchange {
	if !p.config.Record {
		panic("faultproxy: Seen needs Config.Record")
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(p.seen), func(x *Exchange) bool { return !match(x) })
}

func (p *Proxy) start(f *Front, listener net.Listener) {
	if f.TLS != nil {
		listener = tls.NewListener(listener, f.TLS)
	}
	server := &http.Server{
		Handler:  http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { p.serve(f, w, r) }),
		ErrorLog: log.New(io.Discard, "", 0),
	}
	server.SetKeepAlivesEnabled(!p.config.DisableKeepAlives)
	// Close only knows the listener once Serve runs, and Down has to free the port before it returns.
	serving := make(chan struct{})
	server.BaseContext = func(net.Listener) context.Context {
		close(serving)
		return context.Background()
	}
	go server.Serve(listener)
	<-serving
	p.mu.Lock()
	defer p.mu.Unlock()
	f.server = server
}

func (p *Proxy) serve(f *Front, w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("Upgrade") != "" {
		http.Error(w, "this proxy does not upgrade connections", http.StatusNotImplemented)
		return
	}
	body, err := io.ReadAll(r.Body)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	x := &Exchange{Request: r, Content: body, Front: f, Arrived: time.Now(), proxy: p, w: w}
	defer x.closed.Store(true)
	act := p.admit(x)
	act(x)
}

// admit records a request, and chooses what to do with it.
func (p *Proxy) admit(x *Exchange) Action {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.config.Record {
		p.seen = append(p.seen, x)
	}
	for _, f := range p.faults {
		if f.match(x) {
			f.hits = append(f.hits, x)
			return f.action
		}
	}
	return p.config.Default
}
