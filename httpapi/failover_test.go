package httpapi

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/httpapi/wire"
)

// leaderFunc is the way to a leader that never answers. The function is called for each request.
type leaderFunc func(*http.Request)

func (f leaderFunc) RoundTrip(r *http.Request) (*http.Response, error) {
	f(r)
	return nil, errors.New("no answer")
}

type noOtherPeers struct{}

func (noOtherPeers) PeerURLs() []string { return nil }

func followerOf(leaderURL string) *memory {
	follower := newMemory("n2")
	follower.status.IsLeader = false
	follower.status.LeaderURL = leaderURL
	return follower
}

func postToken(h *Handler, verb string) *httptest.ResponseRecorder {
	return serveOn(context.Background(), h, "POST", "http://n2/v1/leases/a/"+verb, `{"token":1}`, wire.HeaderCanWait, "true")
}

func TestAFormerLeaderLetsFewRenewalsWaitForAConnection(t *testing.T) {
	const burst = 20
	for name, c := range map[string]struct {
		leader, verb string
		age          time.Duration
		connects     bool
		neverLed     bool
		refused      int32
	}{
		"a new leader":     {leader: "https://n1", verb: "renew", refused: burst - 16},
		"with connections": {leader: "https://n1", verb: "renew", connects: true},
		"an old leader":    {leader: "https://n1", verb: "renew", age: 6 * time.Second},
		"another follower": {leader: "https://n1", verb: "renew", neverLed: true},
		"without TLS":      {leader: "http://n1", verb: "renew"},
		"releases":         {leader: "https://n1", verb: "release"},
	} {
		synctest.Test(t, func(t *testing.T) {
			node := followerOf(c.leader)
			node.status.IsLeader = !c.neverLed
			h := New(node, Options{Address: "n2", Peers: noOtherPeers{}, Nodes: leaderFunc(func(r *http.Request) {
				if c.connects && r.Method == "POST" {
					httptrace.ContextClientTrace(r.Context()).GotConn(httptrace.GotConnInfo{})
				}
				time.Sleep(time.Millisecond)
			})})
			defer h.Close()
			time.Sleep(time.Second)
			node.mu.Lock()
			node.status.IsLeader = false
			node.mu.Unlock()
			time.Sleep(time.Second + c.age)
			for range 2 { // the first burst must leave nothing behind
				var answered atomic.Int32
				var requests sync.WaitGroup
				for range burst {
					requests.Go(func() {
						postToken(h, c.verb)
						answered.Add(1)
					})
					synctest.Wait()
				}
				if got := answered.Load(); got != c.refused {
					t.Errorf("%s: %d requests were refused at once, want %d", name, got, c.refused)
				}
				requests.Wait()
			}
		})
	}
}

func TestAFailureNamesTheLeaderThatWasElectedMeanwhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		follower := followerOf("http://n1")
		h := New(follower, Options{Nodes: leaderFunc(func(*http.Request) { follower.status.LeaderURL = "http://n3" })})
		defer h.Close()
		w := postToken(h, "renew")
		if got := w.Header().Get(wire.HeaderLeader); w.Code != http.StatusServiceUnavailable || got != "http://n3" {
			t.Errorf("got %d with leader %q, want 503 with http://n3", w.Code, got)
		}
	})
}
