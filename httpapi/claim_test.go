package httpapi

import (
	"context"
	"net/http/httptest"
	"strings"
	"testing"

	"fencepost/cluster"
	"fencepost/fsm/fsmpb"
)

// grantsToClaim is a leader that answers every acquire with a lease, to be claimed with 3.
func grantsToClaim(p *pair) (acquired *fsmpb.Acquire) {
	acquired = &fsmpb.Acquire{}
	p.leader.onAcquire = func(c *fsmpb.Acquire) (cluster.Reply[*fsmpb.Outcome], error) {
		acquired.Request = c.Request
		o := &fsmpb.Outcome{Code: fsmpb.Code_CODE_OK, Name: "l", Holder: "h", Token: 9, OldestToken: 9, Slots: 1, Take: 1, TtlMs: 10_000, ExpiresInMs: 10_000}
		return cluster.Reply[*fsmpb.Outcome]{Outcome: o, Index: 9, Claim: 3}, nil
	}
	return acquired
}

// A follower claims a grant before it tells its client, if the leader wants it to; and tells
// nothing of a lease that the leader may cancel.
func TestP12_AForwardedGrantIsClaimedFirst(t *testing.T) {
	alsoOnTrunks(t, TestP12_AForwardedGrantIsClaimedFirst)
	for _, kept := range []bool{true, false} {
		p := newPair(t)
		acquired := grantsToClaim(p)
		claims, unclaims := 0, 0
		p.leader.onClaim = func(c *fsmpb.Acquire, attempt uint64) bool {
			claims++
			if attempt != 3 || c.Request.Key != acquired.Request.Key || string(c.Request.Digest) != string(acquired.Request.Digest) {
				t.Errorf("claimed attempt %d of %v, acquired %v", attempt, c.Request, acquired.Request)
			}
			return kept
		}
		p.leader.onUnclaim = func(*fsmpb.Acquire, uint64) { unclaims++ }
		// A client's own claims are none.
		got := p.do("POST", "/v1/leases/l/acquire", acquireBody, "Fencepost-Claim", "8", "Fencepost-Unclaim", "8")
		if kept {
			got.is(200, "").has("token", 9.0)
		} else if key := got.is(504, "outcome_unknown").header.Get("Idempotency-Key"); key != acquired.Request.Key {
			t.Errorf("told the key %q, acquired with %q", key, acquired.Request.Key)
		}
		if claims != 1 || unclaims > 0 == kept || got.header.Get("Fencepost-Claim") != "" {
			t.Errorf("kept %v: %d claims, %d taken back; the client sees %q", kept, claims, unclaims, got.header.Get("Fencepost-Claim"))
		}
	}
}

// A client that leaves while its lease is being claimed is told nothing, so the claim is
// taken back.
func TestP12_AClaimForAClientThatLeftIsTakenBack(t *testing.T) {
	alsoOnTrunks(t, TestP12_AClaimForAClientThatLeftIsTakenBack)
	p := newPair(t)
	grantsToClaim(p)
	ctx, leave := context.WithCancel(t.Context())
	var taken []uint64
	p.leader.onClaim = func(*fsmpb.Acquire, uint64) bool { leave(); return true }
	p.leader.onUnclaim = func(_ *fsmpb.Acquire, attempt uint64) { taken = append(taken, attempt) }
	r := httptest.NewRequestWithContext(ctx, "POST", "/v1/leases/l/acquire", strings.NewReader(acquireBody))
	r.Header.Set("Content-Type", "application/json")
	w := httptest.NewRecorder()
	p.atFollower.ServeHTTP(w, r)
	if w.Code != 504 || len(taken) != 1 || taken[0] != 3 {
		t.Errorf("answered %d, taken back: %v", w.Code, taken)
	}
}
