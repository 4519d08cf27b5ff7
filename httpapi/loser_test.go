package httpapi

import "testing"

// A script that forgets to check the status must find no token with which it could write.
func TestTheLoserOfAnAcquireGetsNoToken(t *testing.T) {
	alsoOnTrunks(t, TestTheLoserOfAnAcquireGetsNoToken)
	const loser = `{"holder":"loser"}`
	check := func(how string, got *answer, holderToken uint64) {
		t.Helper()
		got.is(409, "lease_held").has("holder_token", holderToken)
		if _, found := got.body["token"]; found {
			t.Errorf("%s: the refusal has a token: %s", how, got.raw)
		}
	}
	for how, r := range map[string]requester{"at the leader": newAPI(t), "through a follower": newPair(t)} {
		token := r.do("POST", "/v1/leases/l/acquire", `{"holder":"h"}`).is(200, "").number("token")
		check(how, r.do("POST", "/v1/leases/l/acquire", loser, "Idempotency-Key", "k"), token)
		check(how+", repeated", r.do("POST", "/v1/leases/l/acquire", loser, "Idempotency-Key", "k"), token)

		const both = `{"holder":"h","slots":2,"take":2}`
		token = r.do("POST", "/v1/leases/pool/acquire", both).is(200, "").number("token")
		check(how+", for a semaphore", r.do("POST", "/v1/leases/pool/acquire", both), token)

		r.do("LOCK", "/tf/net", lock("A", "alice@a")).is(200, "")
		token = r.do("GET", "/v1/leases/tf/net", "").number("token")
		check(how+", for a locked state", r.do("DELETE", "/tf/net?earlier=true", ""), token)
	}

	a := newAPI(t)
	token := a.acquireToken("l")
	waits := a.start(1, "l", `{"holder":"w","wait_ms":1000}`)
	a.node.pass(1000)
	check("after a wait", <-waits, token)

	line, _ := a.asLine("POST", "/v1/leases/l/acquire", loser, "Idempotency-Key", "k")
	if got := a.openStream().ask(line, "lease_held").Problem; got.Token != 0 || got.HolderToken != token {
		t.Errorf("on a stream: got token %d and holder_token %d, want 0 and %d", got.Token, got.HolderToken, token)
	}
}

// The successor's token is on record when a former holder is refused.
func TestTheTokenInARefusalIsTheCallersOwn(t *testing.T) {
	a := newAPI(t)
	acquire := func() *answer {
		return a.do("POST", "/v1/leases/l/acquire", `{"holder":"former","ttl_ms":1000}`, "Idempotency-Key", "k")
	}
	own := acquire().is(200, "").number("token")
	a.node.pass(2000)
	successor := token10(a.acquireToken("l"))
	a.do("PUT", "/v1/kv/k", "v", "Fencing-Token", successor).is(200, "")

	acquire().is(409, "lease_lost").has("token", own)
	a.do("POST", "/v1/leases/l/renew", `{"token":`+token10(own)+`}`).is(409, "lease_lost").has("token", own)
	a.do("PUT", "/v1/kv/k", "v", "Fencing-Token", token10(own)).is(412, "stale_token").has("token", own)
	a.do("POST", "/v1/txn", `{"token":`+token10(own)+`,"ops":[{"op":"delete","key":"k"}]}`).is(412, "stale_token").has("token", own)
	other := a.acquireToken("other")
	a.do("PUT", "/v1/kv/k", "v", "Fencing-Token", token10(other)).is(412, "wrong_lease").has("token", other)
	a.do("POST", "/v1/leases/l/renew", `{"token":`+token10(other)+`}`).is(409, "lease_lost").has("token", other)
}
