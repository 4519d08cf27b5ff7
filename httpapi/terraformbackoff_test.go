package httpapi

import (
	"testing"

	"fencepost/cluster"
	"fencepost/fsm/fsmpb"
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
}
