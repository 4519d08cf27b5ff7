package httpapi

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/internal/peers"
	"fencepost/scripts/testkit/bubble"
)

// A burstFollower forwards through its node's own connections, to a leader in fake time.
// That answers a renewal in 2 ms, and a wait never.
type burstFollower struct {
	*Handler
	monitor   *peers.Monitor
	dials     atomic.Int32
	deadDials atomic.Int32 // so many of the next dials hang
	waits     atomic.Int32 // that have reached the leader
}

func (f *burstFollower) PeerMonitor() *peers.Monitor { return f.monitor }

func withBurstFollower(t *testing.T, run func(t *testing.T, f *burstFollower)) {
	bubble.Test(t, func(t *testing.T) {
		f := new(burstFollower)
		listener := &pipes{conns: make(chan net.Conn), closed: make(chan struct{})}
		handler, _ := asLeader(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if strings.HasSuffix(r.URL.Path, "/renew") {
				answersAfter(2*time.Millisecond).ServeHTTP(w, r)
				return
			}
			f.waits.Add(1)
			io.Copy(io.Discard, r.Body)
			<-r.Context().Done()
		}))
		leader := NewServer(handler)
		go leader.Serve(listener)
		defer leader.Close()

		transport := peers.NewTransport(nil, time.Second)
		transport.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
			f.dials.Add(1)
			if f.deadDials.Add(-1) >= 0 {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			time.Sleep(5 * time.Millisecond)
			return listener.dial(ctx, network, address)
		}
		f.monitor = peers.NewMonitor(peers.Config{Client: peers.NewClient(transport, nil, nil, time.Second, nil)})
		node := newMemory("n2")
		node.status.IsLeader = false
		node.status.LeaderURL = "http://n1.test"
		f.Handler = New(node, Options{Peers: f})
		defer f.Close()
		openTrunks(t, f)
		f.dials.Store(0)
		run(t, f)
	})
}

func (f *burstFollower) post(ctx context.Context, path, body string) (status int) {
	w := httptest.NewRecorder()
	f.ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodPost, path, strings.NewReader(body)))
	return w.Code
}

// renew returns how long a renewal has taken.
func (f *burstFollower) renew(t *testing.T) time.Duration {
	began := time.Now()
	if status := f.post(t.Context(), "/v1/leases/l/renew", `{"token":1}`); status != http.StatusOK {
		t.Errorf("a renewal got status %d", status)
	}
	return time.Since(began)
}

func TestP7_ABurstOfForwardedRenewalsNeedsFewConnections(t *testing.T) {
	alsoOnTrunks(t, TestP7_ABurstOfForwardedRenewalsNeedsFewConnections)
	withBurstFollower(t, func(t *testing.T, f *burstFollower) {
		var burst sync.WaitGroup
		for range 100 {
			burst.Go(func() { f.renew(t) })
		}
		burst.Wait()
		time.Sleep(time.Minute) // dials that were only put off would be made by now
		if got := f.dials.Load(); got > 10 {
			t.Errorf("100 renewals made %d connections, want at most 10", got)
		}
	})
}

func TestP7_AForwardedRenewalDoesNotWaitBehindWaiters(t *testing.T) {
	alsoOnTrunks(t, TestP7_AForwardedRenewalDoesNotWaitBehindWaiters)
	withBurstFollower(t, func(t *testing.T, f *burstFollower) {
		const waiters = 30
		f.renew(t)
		ctx, leave := context.WithCancel(t.Context())
		var waiting sync.WaitGroup
		for i := range waiters {
			waiting.Go(func() { f.post(ctx, fmt.Sprintf("/v1/leases/l%d/acquire", i), `{"holder":"h","wait_ms":60000}`) })
		}
		time.Sleep(time.Millisecond)

		if got := f.renew(t); got != 2*time.Millisecond {
			t.Errorf("the renewal took %s, want the leader's 2ms", got)
		}
		// A wait that was held up would lose its place to later ones (P12). Two dials have time: the refused trunk's,
		// and then those of all waits at once.
		time.Sleep(10 * time.Millisecond)
		if got := f.waits.Load(); got != waiters {
			t.Errorf("%d waits have reached the leader after two dials' time, want %d", got, waiters)
		}
		leave()
		waiting.Wait()
	})
}

func TestP7_AForwardedRenewalDoesNotWaitBehindDeadDials(t *testing.T) {
	withBurstFollower(t, func(t *testing.T, f *burstFollower) {
		const dead = 7 // one is that of the trunk
		f.deadDials.Store(dead)
		var stuck sync.WaitGroup
		for range dead - 1 {
			stuck.Go(func() { f.renew(t) }) // they get the connection that the next one makes
		}
		time.Sleep(110 * time.Millisecond)
		if got := f.dials.Load(); got != dead {
			t.Fatalf("%d dials hang, want %d", got, dead)
		}

		if got := f.renew(t); got > 100*time.Millisecond {
			t.Errorf("the renewal took %s, want at most 100ms", got)
		}
		stuck.Wait()
		time.Sleep(time.Minute) // the trunk's dial is given up
	})
}

func TestALeaderThatHangsGetsFewDials(t *testing.T) {
	withBurstFollower(t, func(t *testing.T, f *burstFollower) {
		const renewals = 100
		f.deadDials.Store(renewals)
		ctx, cancel := context.WithTimeout(t.Context(), 490*time.Millisecond)
		defer cancel()
		var burst sync.WaitGroup
		for range renewals {
			burst.Go(func() { f.post(ctx, "/v1/leases/l/renew", `{"token":1}`) })
		}
		burst.Wait()
		time.Sleep(time.Minute)
		if got := f.dials.Load(); got > 21 { // one is the trunk's
			t.Errorf("the follower has dialled %d times in half a second, want at most 21", got)
		}
	})
}
