//go:build conformance && linux

package conformance

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/testtools"
)

// proxy stands between one case's clients and the nodes. It has a front for each node, and puts
// their addresses into all answers, so that no client finds a way around it.
type proxy struct {
	s *scene

	mu     sync.Mutex // guards what follows
	fronts []*front
	faults []*fault
	log    []*exchange
}

type front struct {
	address, node string // host:port
	tls           *tls.Config
	server        *http.Server
}

func (s *scene) newProxy() *proxy {
	p := &proxy{s: s}
	s.Cleanup(func() {
		p.down()
		if all := p.seen(changes); s.Failed() && len(all) > 0 {
			var lines []string
			for _, x := range all[max(0, len(all)-30):] {
				lines = append(lines, fmt.Sprintf("%s %s %s %.100s key %q: %d", x.arrived.Format("04:05.000"), x.front.address, x.Method, x.URL, x.key(), x.status.Load()))
			}
			s.Logf("the proxy:\n%s", strings.Join(lines, "\n"))
		}
	})
	return p
}

// add opens a front for a node, on a port of its own.
func (p *proxy) add(node string) *front {
	return p.open(&front{address: fmt.Sprint("127.0.0.1:", testtools.Ports(p.s, 1)[0]), node: node})
}

func (p *proxy) open(f *front) *front {
	p.mu.Lock()
	p.fronts = append(p.fronts, f)
	p.mu.Unlock()
	p.listen(f)
	return f
}

func (p *proxy) listen(f *front) {
	var listener net.Listener
	p.s.must(p.s.network.Do(func() (err error) { listener, err = net.Listen("tcp4", f.address); return err }))
	if f.tls != nil {
		listener = tls.NewListener(listener, f.tls)
	}
	f.server = &http.Server{
		Handler:  http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { p.serve(f, w, r) }),
		ErrorLog: log.New(io.Discard, "", 0),
	}
	go f.server.Serve(listener)
}

func (p *proxy) all() []*front {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.fronts
}

// down closes all connections, and refuses new ones until up.
func (p *proxy) down() {
	for _, f := range p.all() {
		if f.server != nil {
			f.server.Close()
		}
	}
}

func (p *proxy) up() {
	for _, f := range p.all() {
		p.listen(f)
	}
}

func (p *proxy) endpoints() string {
	var urls []string
	for _, f := range p.all() {
		urls = append(urls, "http://"+f.address)
	}
	return strings.Join(urls, ",")
}

// seen lists the requests that have arrived.
func (p *proxy) seen(m match) []*exchange {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(p.log), func(x *exchange) bool { return !m(x) })
}

func (p *proxy) serve(f *front, w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("Upgrade") != "" { // faults need plain requests
		http.Error(w, "this proxy does not upgrade connections", http.StatusNotImplemented)
		return
	}
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	x := &exchange{Request: r, w: w, body: body, proxy: p, front: f, arrived: time.Now()}
	defer x.closed.Store(true)
	p.mu.Lock()
	p.log = append(p.log, x)
	i := slices.IndexFunc(p.faults, func(f *fault) bool { return f.match(x) })
	do := pass
	if i >= 0 {
		do = p.faults[i].do
		p.faults[i].met = append(p.faults[i].met, x)
	}
	p.mu.Unlock()
	do(x)
}

// exchange is one request of a client.
type exchange struct {
	*http.Request
	w       http.ResponseWriter
	body    []byte
	proxy   *proxy
	front   *front
	arrived time.Time

	answer atomic.Pointer[answer] // the node's
	status atomic.Int64           // that the client was sent
	closed atomic.Bool
}

func (x *exchange) key() string { return x.Header.Get(wire.HeaderIdempotencyKey) }

// answer is a node's. Its status is 0 if there was none.
type answer struct {
	status int
	header http.Header
	body   []byte
}

// field is a number in the answer.
func (a *answer) field(name string) (n uint64) {
	var all map[string]json.RawMessage
	if json.Unmarshal(a.body, &all) == nil {
		json.Unmarshal(all[name], &n)
	}
	return n
}

func (x *exchange) roundTrip(ctx context.Context) (*http.Response, error) {
	r, err := http.NewRequestWithContext(ctx, x.Method, "http://"+x.front.node+x.RequestURI, bytes.NewReader(x.body))
	if err != nil {
		return nil, err
	}
	r.Header = x.Header.Clone()
	r.Header.Del("Connection")
	// Without reused connections, Go's transport repeats nothing by itself.
	return (&http.Transport{DisableKeepAlives: true, DisableCompression: true}).RoundTrip(r)
}

// ask sends the request to the node, and gives up when ctx ends.
func (x *exchange) ask(ctx context.Context) *answer {
	resp, err := x.roundTrip(ctx)
	if err != nil {
		return &answer{}
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return &answer{}
	}
	a := &answer{resp.StatusCode, resp.Header, body}
	x.answer.Store(a)
	return a
}

func (x *exchange) reply(a *answer) {
	if a.status == 0 {
		reset(x)
	}
	body := a.body
	maps.Copy(x.w.Header(), a.header)
	for _, f := range x.proxy.all() {
		if a.header.Get(wire.HeaderLeader) == "http://"+f.node {
			x.w.Header().Set(wire.HeaderLeader, "http://"+f.address)
		}
		if members(x) {
			body = bytes.ReplaceAll(body, []byte(`"`+f.node+`"`), []byte(`"`+f.address+`"`))
		}
	}
	x.w.Header().Del("Connection")
	x.w.Header().Set("Content-Length", fmt.Sprint(len(body)))
	// Record the status before sending: once the client has the answer, it may hang up, and the case may check.
	if x.Context().Err() == nil {
		x.status.Store(int64(a.status))
	}
	x.w.WriteHeader(a.status)
	x.w.Write(body)
	http.NewResponseController(x.w).Flush()
}

// stream relays a watch, in pieces that split characters. It stops once until is true of what it
// has sent, and says whether it got that far.
func (x *exchange) stream(until func(sent []byte) bool) bool {
	resp, err := x.roundTrip(x.Context())
	if err != nil {
		reset(x)
	}
	defer resp.Body.Close()
	resp.Header.Del("Connection")
	resp.Header.Del(wire.HeaderLeader)
	maps.Copy(x.w.Header(), resp.Header)
	x.w.WriteHeader(resp.StatusCode)
	out := http.NewResponseController(x.w)
	out.Flush()
	var sent []byte
	for buffer := make([]byte, 4096); ; {
		n, err := resp.Body.Read(buffer)
		for _, b := range buffer[:n] {
			x.w.Write([]byte{b})
			sent = append(sent, b)
			if b >= 0x80 {
				out.Flush()
			}
			if until(sent) {
				x.status.Store(int64(resp.StatusCode))
				return out.Flush() == nil
			}
		}
		if out.Flush(); err != nil {
			return false
		}
	}
}
