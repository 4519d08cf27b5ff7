package presence

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/client"
	"fencepost/httpapi"
	"fencepost/scripts/testkit/bubble"
	"fencepost/scripts/testkit/memcluster"
	"fencepost/scripts/testkit/testtools"
)

func TestMain(m *testing.M) {
	if endpoints := os.Getenv(memberVariable); endpoints != "" {
		beAMember(endpoints)
	}
	testtools.Main(m)
}

// A world is one node in memory, and so in fake time.
type world struct {
	t       *testing.T
	cluster *memcluster.Cluster
	conns   chan net.Conn
	closed  chan struct{}
	api     atomic.Pointer[httpapi.Handler]
}

func inWorld(t *testing.T, test func(*testing.T, *world)) {
	bubble.Test(t, func(t *testing.T) {
		w := &world{t: t, conns: make(chan net.Conn), closed: make(chan struct{})}
		w.startEmpty("c1")
		server := &http.Server{Handler: w}
		go server.Serve(w)
		t.Cleanup(func() { server.Close() })
		test(t, w)
	})
}

// startEmpty has a new cluster answer all further requests.
func (w *world) startEmpty(id string) {
	w.cluster = memcluster.New()
	w.cluster.ID = id
	w.t.Cleanup(w.cluster.Close)
	api := httpapi.New(w.cluster.Node("n1"), httpapi.Options{Version: "test"})
	w.t.Cleanup(api.Close)
	w.api.Store(api)
}

func (w *world) ServeHTTP(out http.ResponseWriter, r *http.Request) { w.api.Load().ServeHTTP(out, r) }

func (w *world) Addr() net.Addr { return &net.TCPAddr{} }
func (w *world) Close() error   { close(w.closed); return nil }

func (w *world) Accept() (net.Conn, error) {
	select {
	case c := <-w.conns:
		return c, nil
	case <-w.closed:
		return nil, net.ErrClosed
	}
}

type fault int

const (
	healthy fault = iota
	broken        // connections are closed, and new ones fail
	silent        // answers vanish; the connections stay so after the link has healed
)

// A link is one client's way to the node.
type link struct {
	world *world

	mu    sync.Mutex // guards what follows
	fault fault
	conns []*linkConn
}

type linkConn struct {
	net.Conn
	silent atomic.Bool
}

func (c *linkConn) Read(b []byte) (int, error) {
	for {
		n, err := c.Conn.Read(b)
		if err != nil || !c.silent.Load() {
			return n, err
		}
	}
}

func (l *link) set(f fault) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.fault = f
	for _, c := range l.conns {
		switch f {
		case broken:
			c.Close()
		case silent:
			c.silent.Store(true)
		}
	}
}

func (l *link) dial(context.Context, string, string) (net.Conn, error) {
	ours, theirs := net.Pipe()
	c := &linkConn{Conn: ours}
	l.mu.Lock()
	f := l.fault
	c.silent.Store(f == silent)
	l.conns = append(l.conns, c)
	l.mu.Unlock()
	if f == broken {
		return nil, errors.New("the link is broken")
	}
	select {
	case l.world.conns <- theirs:
		return c, nil
	case <-l.world.closed:
		return nil, net.ErrClosed
	}
}

// traffic notes the requests of a client, and can answer them in place of the node.
type traffic struct {
	next http.RoundTripper

	mu        sync.Mutex // guards what follows
	paths     []string
	intercept func(*http.Request) *http.Response // a nil response lets the request pass
}

func (tr *traffic) RoundTrip(r *http.Request) (*http.Response, error) {
	tr.mu.Lock()
	tr.paths = append(tr.paths, r.URL.Path)
	intercept := tr.intercept
	tr.mu.Unlock()
	if intercept != nil {
		if resp := intercept(r); resp != nil {
			return resp, nil
		}
	}
	return tr.next.RoundTrip(r)
}

func (tr *traffic) setIntercept(f func(*http.Request) *http.Response) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.intercept = f
}

// count returns how many requests so far had a path that ends so.
func (tr *traffic) count(suffix string) (n int) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	for _, path := range tr.paths {
		if strings.HasSuffix(path, suffix) {
			n++
		}
	}
	return n
}

// A process is a client with a link of its own.
type process struct {
	*client.Client
	*link
	*traffic
}

func (w *world) connect(opts ...client.Option) process {
	l := &link{world: w}
	transport := &http.Transport{DialContext: l.dial}
	w.t.Cleanup(transport.CloseIdleConnections)
	tr := &traffic{next: transport}
	return process{connect(w.t, []string{"http://n1"}, append(opts, client.WithTransport(tr))...), l, tr}
}

func connect(t testing.TB, urls []string, opts ...client.Option) *client.Client {
	t.Helper()
	c, err := client.New(urls, append(opts, client.WithLogger(slog.New(slog.DiscardHandler)))...)
	check(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func sleep(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// background runs f until stop is called or the test ends. f must return nil.
func background(t testing.TB, f func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := f(ctx); err != nil {
			t.Error(err)
		}
	})
	stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(stop)
	return stop
}

func join(t testing.TB, c *client.Client, value string, opts ...client.AcquireOption) (leave func()) {
	return background(t, func(ctx context.Context) error { return Join(ctx, c, "api", value, opts...) })
}

// A record has the views of the group "api" so far.
type record struct {
	mu    sync.Mutex // guards views
	views []View
}

func observe(t testing.TB, c *client.Client) *record {
	r := new(record)
	background(t, func(ctx context.Context) error {
		for view, err := range Watch(ctx, c, "api") {
			if ctx.Err() != nil {
				return nil
			}
			if err != nil {
				return err
			}
			r.mu.Lock()
			r.views = append(r.views, view)
			r.mu.Unlock()
		}
		return errors.New("the watch has ended without an error")
	})
	return r
}

func (r *record) last() (v View) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.views) > 0 {
		v = r.views[len(r.views)-1]
	}
	return v
}

// take returns the texts of the views without repeats, and forgets all but the last.
func (r *record) take() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	var texts []string
	for _, v := range r.views {
		texts = append(texts, text(v))
	}
	r.views = r.views[max(len(r.views)-1, 0):]
	return strings.Join(slices.Compact(texts), " ")
}

func (r *record) want(t testing.TB, want string) {
	t.Helper()
	if got := r.take(); got != want {
		t.Fatalf("got the views %s, want %s", got, want)
	}
}

func values(v View) (list []string) {
	for _, m := range v.Members {
		list = append(list, m.Value)
	}
	return list
}

// text is like "[a b]", with a question mark if the view is not current.
func text(v View) string {
	if !v.Current {
		return fmt.Sprint(values(v)) + "?"
	}
	return fmt.Sprint(values(v))
}
