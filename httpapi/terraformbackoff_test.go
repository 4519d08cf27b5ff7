package httpapi

import (
	"net/http"
	"testing"

	"fencepost/cluster"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/wire"
)

// Terraform waits as long as Retry-After says, in place of its exponential backoff.
func TestAnswersToTerraformHaveNoRetryAfter(t *testing.T) {
	wantNone := func(t *testing.T, got *answer, status int) {
		t.Helper()
		if retry := got.header.Get("Retry-After"); got.status != status || retry != "" {
			t.Errorf("got %d with Retry-After %q, want %d without: %s", got.status, retry, status, got.raw)
		}
	}
	everyCall := func(t *testing.T, r requester, status int) {
		t.Helper()
		wantNone(t, r.do("GET", "/tf/net", ""), status)
		wantNone(t, r.do("LOCK", "/tf/net", lock("A", "alice@a")), status)
		wantNone(t, r.do("POST", "/tf/net?ID=A", from("A")), status)
		wantNone(t, r.do("UNLOCK", "/tf/net", lock("A", "alice@a")), status)
		if got := r.do("GET", "/v1/kv/tf/net/0", ""); got.header.Get("Retry-After") == "" {
			t.Errorf("other clients have lost their Retry-After: %d %s", got.status, got.raw)
		}
	}
	t.Run("a leader without a majority", func(t *testing.T) {
		a := newAPI(t)
		a.node.onRead = func() error { return cluster.ErrNoLeader }
		everyCall(t, a, 503)
	})
	t.Run("a follower without a leader", func(t *testing.T) {
		p := newPair(t)
		p.leadTo("")
		everyCall(t, p, 503)
	})
	t.Run("a full cluster", func(t *testing.T) {
		a := newAPI(t)
		a.do("LOCK", "/tf/net", lock("A", "alice@a")).is(200, "")
		a.node.onWrite = func(*fsmpb.Write) (r cluster.Reply[*fsmpb.Outcome], err error) {
			return r, &cluster.QuotaError{What: "bytes", Limit: 7}
		}
		wantNone(t, a.do("POST", "/tf/net?ID=A", from("A")), 429)
	})
	t.Run("a leader of an older version", func(t *testing.T) {
		older := newAPI(t)
		older.node.onRead = func() error { return cluster.ErrOverloaded }
		url, _ := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			older.handler.ServeHTTP(withRetryAfter{w}, r)
		}))
		p := newPair(t)
		p.leadTo(url)
		everyCall(t, p, 503)
		if node := p.do("GET", "/tf/net", "").header.Get(wire.HeaderNode); node != "n1" {
			t.Errorf("the answer is of %s, not of the leader", node)
		}
	})
}

// withRetryAfter adds Retry-After to an answer, whatever its path.
type withRetryAfter struct{ http.ResponseWriter }

func (w withRetryAfter) WriteHeader(status int) {
	w.Header().Set("Retry-After", "1")
	w.ResponseWriter.WriteHeader(status)
}
