package httpapi

import (
	"errors"
	"net/http"
	"testing"
	"testing/synctest"

	"fencepost/httpapi/wire"
)

// leaderFunc is the way to a leader that never answers. The function is called for each request.
type leaderFunc func(*http.Request)

func (f leaderFunc) RoundTrip(r *http.Request) (*http.Response, error) {
	f(r)
	return nil, errors.New("no answer")
}

func followerOf(leaderURL string) *memory {
	follower := newMemory("n2")
	follower.status.IsLeader = false
	follower.status.LeaderURL = leaderURL
	return follower
}

func TestAFailureNamesTheLeaderThatWasElectedMeanwhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		follower := followerOf("http://n1")
		h := New(follower, Options{Nodes: leaderFunc(func(r *http.Request) {
			if r.Method == http.MethodPost { // and not the request for a trunk
				follower.status.LeaderURL = "http://n3"
			}
		})})
		defer h.Close()
		w := serveOn(t.Context(), h, "POST", "http://n2/v1/renew", batchOfOne)
		if got := w.Header().Get(wire.HeaderLeader); w.Code != http.StatusServiceUnavailable || got != "http://n3" {
			t.Errorf("got %d with leader %q, want 503 with http://n3", w.Code, got)
		}
	})
}
