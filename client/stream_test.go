package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/client/internal/stream"
	"fencepost/cluster"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/memcluster"
)

// gatedNode lets a test hold up and see what reaches a node in memory.
type gatedNode struct {
	*memcluster.Node
	follows  atomic.Bool
	acquired chan struct{} // gets one when a lease named slow is granted,
	proceed  chan struct{} // which is answered when this is closed
}

func (n *gatedNode) Status() cluster.Status {
	s := n.Node.Status()
	s.IsLeader = !n.follows.Load()
	return s
}

func (n *gatedNode) Acquire(ctx context.Context, received time.Time, c *fsmpb.Acquire, options cluster.AcquireOptions) (cluster.Reply[*fsmpb.Outcome], error) {
	reply, err := n.Node.Acquire(ctx, received, c, options)
	if c.Name == "slow" && reply.Outcome.GetAttempt() == 1 {
		n.acquired <- struct{}{}
		<-n.proceed
	}
	return reply, err
}

// streamRig is a node on a socket, which counts the plain requests of calls.
type streamRig struct {
	*gatedNode
	*httptest.Server
	cluster         *memcluster.Cluster
	plain, upgrades atomic.Int64
	streams         chan net.Conn // as the node has them
}

func newStreamRig(t *testing.T, start func(*httptest.Server)) *streamRig {
	r := &streamRig{cluster: memcluster.New(), streams: make(chan net.Conn, 100)}
	r.gatedNode = &gatedNode{Node: r.cluster.Node("n1"), acquired: make(chan struct{}, 1), proceed: make(chan struct{})}
	h := httpapi.New(r.gatedNode, httpapi.Options{})
	r.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		switch {
		case q.URL.Path == wire.StreamPath:
			r.upgrades.Add(1)
		case q.URL.Path != "/v1/cluster" && !strings.HasSuffix(q.URL.Path, "z"):
			r.plain.Add(1)
		}
		h.ServeHTTP(w, q)
	}))
	r.Config.ConnState = func(c net.Conn, state http.ConnState) {
		if state == http.StateHijacked {
			r.streams <- c
		}
	}
	start(r.Server)
	t.Cleanup(func() { h.Close(); r.Server.Close(); r.cluster.Close() })
	return r
}

// busyClient returns a client whose calls go on a stream.
func (r *streamRig) busyClient(t *testing.T, opts ...Option) *Client {
	t.Helper()
	c := newClient(t, []string{r.URL}, append(opts, WithAttemptTimeout(time.Minute))...)
	for ctx := within(t, time.Minute); ; {
		before := r.plain.Load()
		if _, err := c.Get(ctx, "none"); !errors.Is(err, ErrNotFound) {
			t.Fatal(err)
		}
		if r.plain.Load() == before {
			return c
		}
	}
}

func (r *streamRig) wantPlain(t *testing.T, want int64, f func()) {
	t.Helper()
	before := r.plain.Load()
	if f(); r.plain.Load()-before != want {
		t.Errorf("%d plain requests, want %d", r.plain.Load()-before, want)
	}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func TestABusyClientGivesEachCallerItsOwnAnswer(t *testing.T) {
	r := newStreamRig(t, (*httptest.Server).StartTLS)
	c, ctx := r.busyClient(t, WithTLS(r.Client().Transport.(*http.Transport).TLSClientConfig)), within(t, time.Minute)
	r.wantPlain(t, 0, func() {
		var callers sync.WaitGroup
		for i := range 100 {
			callers.Go(func() {
				name := fmt.Sprintf(`ä "%d" \ <&> %%2F?#`, i)
				g := must(c.Grant(ctx, name, TTL(time.Hour), Holder(name)))
				w := Write{Token: g.Token, Guard: Held, Lease: name, ContentType: `text/plain; a="b"`}
				put := must(c.Put(ctx, name, []byte(name), w.IfAbsent()))
				k, l := must(c.Get(ctx, name)), must(c.GetLease(ctx, name))
				_, err := c.Put(ctx, name, nil, w.IfAbsent())
				if g.Name != name || put.Key != name || string(k.Value) != name || k.Version != put.Version || k.ContentType != w.ContentType || l.Holder != name || !errors.Is(err, ErrMismatch) {
					t.Errorf("%s: got %+v, %+v, %+v, %+v, %v", name, g, put, k, l, err)
				}
				fenced, txn := must(c.Fence(ctx, name, w)), must(c.Txn(ctx, TxnRequest{Token: g.Token, Ops: []TxnOp{PutOp(name, nil)}}))
				deleted := must(c.Delete(ctx, name, w.If(txn.Version)))
				if fenced.Watermark != g.Token || deleted.Key != name || !deleted.Deleted || !must(c.Release(ctx, name, g.Token)) {
					t.Errorf("%s: got %+v, %+v", name, fenced, deleted)
				}
			})
		}
		callers.Wait()
	})
}

func TestWhatIsNotShortStaysAPlainRequest(t *testing.T) {
	r := newStreamRig(t, (*httptest.Server).Start)
	c, ctx := r.busyClient(t), within(t, time.Minute)
	w := Write{Token: must(c.Grant(ctx, "l", TTL(time.Hour))).Token}
	large := bytes.Repeat([]byte("v"), wire.MaxStreamLine*7/8) // too long once it is encoded
	r.wantPlain(t, 1, func() { must(c.Renew(ctx, "l", w.Token, 0)) })
	r.wantPlain(t, 1, func() { must(c.Grant(ctx, "waited", Wait(time.Second))) })
	r.wantPlain(t, 1, func() { must(c.Grant(WithIdempotencyKey(ctx, "own"), "own")) })
	r.wantPlain(t, 1, func() { must(c.Put(ctx, "k", large, w)) })
	r.wantPlain(t, 1, func() {
		if _, err := c.Put(ctx, "not \xff UTF-8", nil, w); err == nil || errors.Is(err, ErrUnknown) {
			t.Errorf("got %v", err)
		}
	})
	r.wantPlain(t, 1, func() {
		if got := must(c.Get(ctx, "k")).Value; !bytes.Equal(got, large) {
			t.Errorf("got %d bytes", len(got))
		}
	})
	r.wantPlain(t, 0, func() { must(c.Put(ctx, "k", nil, w)) })
}

func TestWithoutAStreamCallsArePlainRequests(t *testing.T) {
	r := newStreamRig(t, (*httptest.Server).Start)
	target := httputil.NewSingleHostReverseProxy(must(url.Parse(r.URL)))
	defer http.DefaultTransport.(*http.Transport).CloseIdleConnections()
	for name, refusal := range map[string]http.HandlerFunc{
		"an old node":           http.NotFound,
		"a proxy that drops it": func(w http.ResponseWriter, q *http.Request) { q.Header.Del("Upgrade"); target.ServeHTTP(w, q) },
		"one that answers 200":  ok("{}"),
		"one that cuts it off":  cut,
		"one that is silent":    silent,
	} {
		asked := make(chan struct{}, 100)
		proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
			if q.URL.Path != wire.StreamPath {
				target.ServeHTTP(w, q)
				return
			}
			asked <- struct{}{}
			refusal(w, q)
		}))
		c, ctx := newClient(t, []string{proxy.URL}, WithoutRetry(), WithAttemptTimeout(time.Minute)), within(t, time.Minute)
		for after := 0; after < 20; after += min(len(asked), 1) {
			r.wantPlain(t, 1, func() {
				if _, err := c.Get(ctx, "none"); !errors.Is(err, ErrNotFound) {
					t.Fatalf("%s: got %v", name, err)
				}
			})
		}
		c.Close()
		proxy.Close()
	}
	c, before := newClient(t, []string{r.URL}, WithTransport(r.Client().Transport)), r.upgrades.Load()
	for range 10 * stream.BusyCalls {
		c.Get(t.Context(), "none")
	}
	if c.Close(); r.upgrades.Load() != before {
		t.Error("the caller's transport was asked for a stream")
	}
}

func TestP10_ABrokenStreamIsUnknownUntilARetry(t *testing.T) {
	for _, retry := range []bool{false, true} {
		r := newStreamRig(t, (*httptest.Server).Start)
		opts := []Option{WithoutRetry()}
		if retry {
			opts = nil
		}
		c := r.busyClient(t, opts...)
		go func() {
			<-r.acquired
			(<-r.streams).Close()
			close(r.proceed)
		}()
		g, err := c.Grant(within(t, time.Minute), "slow", TTL(time.Hour))
		if l := must(c.GetLease(t.Context(), "slow")); retry && (err != nil || g.Token != l.Token) || !retry && !errors.Is(err, ErrUnknown) {
			t.Errorf("retry %v: got %+v, %v; the lease is %+v", retry, g, err, l)
		}
	}
}

// Even without retries, a call gets the answer to a plain request, which a follower may forward.
func TestAStreamThatEndsInOrderFailsNoCall(t *testing.T) {
	r := newStreamRig(t, (*httptest.Server).Start)
	c := r.busyClient(t, WithoutRetry())
	r.follows.Store(true)
	r.wantPlain(t, 1, func() {
		if _, err := c.Grant(within(t, time.Minute), "l"); !errors.Is(err, ErrUnavailable) {
			t.Errorf("got %v", err)
		}
	})
}

func TestP7_AnAbandonedAcquireLeaksNoLease(t *testing.T) {
	for _, retried := range []bool{false, true} {
		r := newStreamRig(t, (*httptest.Server).Start)
		c := r.busyClient(t)
		ctx, giveUp := context.WithCancel(t.Context())
		go func() { <-r.acquired; giveUp() }()
		_, err := c.Grant(ctx, "slow", TTL(time.Hour), Holder("h"))
		unknown, ok := errors.AsType[*OutcomeError](err)
		if !ok || !unknown.Unknown {
			t.Fatalf("got %v", err)
		}
		if retried {
			must(c.Grant(WithIdempotencyKey(t.Context(), unknown.Key), "slow", TTL(time.Hour), Holder("h")))
		}
		before, deadline := r.Status().Index, time.Now().Add(time.Minute)
		close(r.proceed)
		c.caller.Tasks.Stop() // as in Close, but with no time limit
		for r.Status().Index == before && time.Now().Before(deadline) {
			time.Sleep(time.Millisecond)
		}
		if held, _ := r.cluster.Held(); r.Status().Index == before || held == 1 != retried {
			t.Errorf("retried %v: %d leases are held after %d more entries", retried, held, r.Status().Index-before)
		}
	}
}
