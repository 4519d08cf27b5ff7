package httpapi

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/cluster"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/bubble"
)

// An electedNode knows no leader at first, and then leads.
type electedNode struct {
	*memory
	electedAt atomic.Pointer[time.Time]
}

func (n *electedNode) Status() cluster.Status {
	s := n.memory.Status()
	s.LeaderURL = "http://n1.test"
	if at := n.electedAt.Load(); at != nil && time.Now().Before(*at) {
		s.IsLeader = false
		s.LeaderURL = ""
	}
	return s
}

func (n *electedNode) Renew(ctx context.Context, rs []*fsmpb.Renewal, options cluster.RenewOptions) (cluster.Reply[[]*fsmpb.Outcome], error) {
	if !n.Status().IsLeader {
		return cluster.Reply[[]*fsmpb.Outcome]{}, cluster.ErrNoLeader
	}
	return n.memory.Renew(ctx, rs, options)
}

// slowBody takes a second to begin.
type slowBody struct{ *strings.Reader }

func (b slowBody) Read(p []byte) (int, error) {
	if b.Len() == int(b.Size()) {
		time.Sleep(time.Second)
	}
	return b.Reader.Read(p)
}

func TestP7_ARenewalThatHasWaitedIsServedByTheNodeThatWasElectedMeanwhile(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		node := &electedNode{memory: newMemory("n1")}
		h := New(node, Options{Peers: runMonitor(t, node, nil, func() []string { return nil })})
		defer h.Close()
		post := func(r *http.Request) *httptest.ResponseRecorder {
			w := httptest.NewRecorder()
			h.ServeHTTP(w, r)
			return w
		}
		electSoon := func() { node.electedAt.Store(new(time.Now().Add(150 * time.Millisecond))) }

		electSoon()
		w := post(httptest.NewRequest(http.MethodPost, "/v1/renew", strings.NewReader(`{"leases":[{"name":"l","token":1}]}`)))
		if w.Code != http.StatusOK || w.Header().Get(wire.HeaderLeader) != "http://n1.test" {
			t.Errorf("after a wait for the leader: got %d %s, and the header %v", w.Code, w.Body, w.Header())
		}

		electSoon()
		w = post(httptest.NewRequest(http.MethodPost, "/v1/leases/l/acquire", slowBody{strings.NewReader(acquireBody)}))
		if w.Code != http.StatusOK {
			t.Errorf("after a wait before its admission: got %d %s", w.Code, w.Body)
		}
	})
}
