package httpapi

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"fencepost/httpapi/internal/connection"
	"fencepost/httpapi/wire"
	"fencepost/internal/peers"
	"fencepost/scripts/testkit/bubble"
)

// withFormerLeader runs the API of n2, 1.5 s after it has led. Its successor has this URL; "": it is cut off.
func withFormerLeader(t *testing.T, successorURL string, successor http.Handler, run func(t *testing.T, h *Handler)) {
	bubble.Test(t, func(t *testing.T) {
		listener := &pipes{conns: make(chan net.Conn), closed: make(chan struct{})}
		successor, _ := asLeader(t, successor)
		server := NewServer(successor)
		go server.Serve(listener)
		defer server.Close()
		transport := peers.NewTransport(nil, time.Second)
		transport.DialTLSContext = func(ctx context.Context, network, address string) (net.Conn, error) {
			time.Sleep(5 * time.Millisecond)
			return listener.dial(ctx, network, address)
		}
		handOver := time.Now().Add(time.Second)
		monitor := peers.NewMonitor(peers.Config{
			Client: peers.NewClient(transport, nil, nil, time.Second, nil), Log: hclog.NewNullLogger(), URLs: func() []string { return nil },
			View: func() peers.View { return peers.View{Leader: peers.Leader{IsSelf: time.Now().Before(handOver)}} },
		})
		go monitor.Run(t.Context())
		node := newMemory("n2")
		node.status.IsLeader = false
		node.status.LeaderURL = successorURL
		h := New(node, Options{Peers: &burstFollower{monitor: monitor}, Address: "n2"})
		defer h.Close()
		time.Sleep(2500 * time.Millisecond)
		run(t, h)
	})
}

// serveOn answers a request on the connection of ctx. header has pairs of a name and a value.
func serveOn(ctx context.Context, h *Handler, method, url, body string, header ...string) *httptest.ResponseRecorder {
	r := httptest.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

const batchOfOne = `{"leases":[{"name":"l","token":1}]}`

func TestP7_AFormerLeaderServesABurstOfRenewals(t *testing.T) {
	alsoOnTrunks(t, TestP7_AFormerLeaderServesABurstOfRenewals)
	for name, tt := range map[string]struct{ url, body, canWait string }{
		"plain holders":         {url: "http://n2/v1/leases/l/renew", body: `{"token":1}`},
		"plain batches":         {url: "http://n2/v1/renew", body: batchOfOne},
		"clients that can wait": {url: "http://n2/v1/renew", body: batchOfOne, canWait: "true"},
	} {
		withFormerLeader(t, "https://n1.test", answersAfter(2*time.Millisecond), func(t *testing.T, h *Handler) {
			var refusals atomic.Int32
			var holders sync.WaitGroup
			for range 100 {
				holders.Go(func() {
					if serveOn(t.Context(), h, "POST", tt.url, tt.body, wire.HeaderCanWait, tt.canWait).Code != http.StatusOK {
						refusals.Add(1)
					}
				})
			}
			holders.Wait()
			if got := refusals.Load(); got > 0 {
				t.Errorf("%s: %d of 100 renewals were refused", name, got)
			}
			time.Sleep(time.Second) // for the dials that were put off
		})
	}
}

func TestAFollowerLetsOnlyAFewRenewalsWaitAtTheLeader(t *testing.T) {
	var waiting atomic.Int32
	leader := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get(wire.HeaderCanWait) == "true" {
			waiting.Add(1)
		}
		answersAfter(50*time.Millisecond).ServeHTTP(w, r)
	})
	withFormerLeader(t, "https://n1.test", leader, func(t *testing.T, h *Handler) {
		for range 2 {
			var holders sync.WaitGroup
			for range 20 {
				holders.Go(func() {
					serveOn(t.Context(), h, "POST", "http://balancer/v1/renew", batchOfOne, wire.HeaderCanWait, "true")
				})
			}
			holders.Wait()
			if got := waiting.Swap(0); got != 8 {
				t.Errorf("%d of 20 renewals could wait, want 8", got)
			}
			time.Sleep(time.Second)
		}
	})
}

func TestACutOffNodeClosesConnectionsWithoutAStormOfHandshakes(t *testing.T) {
	for _, tt := range []struct {
		host                 string
		clients, least, most int
	}{{"n2", 1, 0, 0}, {"balancer", 1, 4, 7}, {"balancer", 600, 600, 2000}} {
		withFormerLeader(t, "", http.NotFoundHandler(), func(t *testing.T, h *Handler) {
			conns := make([]context.Context, tt.clients)
			closed := 0
			for range 10 {
				for i := range conns {
					if conns[i] == nil {
						conns[i] = connection.With(t.Context(), nil)
					}
					if serveOn(conns[i], h, "POST", "http://"+tt.host+"/v1/renew", batchOfOne).Header().Get("Connection") == "close" {
						closed++
						conns[i] = connection.With(t.Context(), nil)
					}
				}
				time.Sleep(time.Second)
			}
			if closed < tt.least || closed > tt.most {
				t.Errorf("%d connections were closed in ten seconds, want %+v", closed, tt)
			}
		})
	}
}
