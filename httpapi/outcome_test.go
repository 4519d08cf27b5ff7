package httpapi

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"fencepost/cluster"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/wire"
)

// P10: an error of the node is 503 only if it says that surely nothing was
// applied.
func TestErrorsOfTheNodeAreAnsweredHonestly(t *testing.T) {
	s := loadSpec(t)
	for _, c := range []struct {
		err    error
		status int // of a mutation
		code   string
		read   int
	}{
		{cluster.ErrNoLeader, 503, "no_leader", 503},
		{cluster.ErrShuttingDown, 503, "shutting_down", 503},
		{cluster.ErrOverloaded, 503, "overloaded", 503},
		{fmt.Errorf("wrapped: %w", cluster.ErrNoLeader), 503, "no_leader", 503},
		{&cluster.NotUnderstoodError{Member: "n2", Understands: 1, Need: 2}, 503, "not_ready", 503},
		{&cluster.QuotaError{What: "leases", Limit: 7}, 429, "quota_reached", 0},
		{&cluster.QueueFullError{Limit: 7}, 429, "queue_full", 0},
		{cluster.ErrOutcomeUnknown, 504, "outcome_unknown", 503},
		{fmt.Errorf("%w: %w", cluster.ErrOutcomeUnknown, cluster.ErrShuttingDown), 504, "outcome_unknown", 503},
		{fmt.Errorf("%w: %w", cluster.ErrOutcomeUnknown, cluster.ErrNoLeader), 504, "outcome_unknown", 503},
		{context.Canceled, 504, "outcome_unknown", 503},
		{context.DeadlineExceeded, 504, "outcome_unknown", 503},
		{errors.New("disk on fire at /secret"), 500, "internal", 500},
	} {
		t.Run(c.err.Error(), func(t *testing.T) {
			a := newAPIOf(t, s)
			a.node.onAcquire = func(*fsmpb.Acquire) (r cluster.Reply[*fsmpb.Outcome], err error) { return r, c.err }
			a.node.onWrite = func(*fsmpb.Write) (r cluster.Reply[*fsmpb.Outcome], err error) { return r, c.err }
			a.node.onRenew = func() error { return c.err }
			a.node.onRead = func() error { return c.err }
			a.node.onJoin = func(*fsmpb.Node) error { return c.err }
			got := a.do("POST", "/v1/leases/l/acquire", `{"holder":"h"}`).is(c.status, c.code)
			if retry := got.header.Get("Retry-After"); (retry != "") != (c.status == 503 || c.status == 429) {
				t.Errorf("Retry-After: got %q", retry)
			}
			if key := got.header.Get("Idempotency-Key"); (key != "") != (c.status == 504) {
				t.Errorf("Idempotency-Key: got %q", key)
			}
			if s := string(got.raw); c.status == 500 && len(s) > 0 && (strings.Contains(s, "secret") || !strings.Contains(s, got.header.Get("X-Request-Id"))) {
				t.Errorf("500 must tell the request id and nothing of the inside: %s", s)
			}
			if c.code != "queue_full" { // a write does not wait
				put := a.do("PUT", "/v1/kv/k", "v", "Fencing-Token", "1", "Idempotency-Key", "mine").is(c.status, c.code)
				if c.status == 504 && put.header.Get("Idempotency-Key") != "mine" {
					t.Errorf("Idempotency-Key: got %q", put.header.Get("Idempotency-Key"))
				}
			}
			if c.status != 429 { // renewals and joins need no room
				a.do("POST", "/v1/renew", `{"leases":[{"name":"a","token":1}]}`).is(c.status, c.code)
				a.do("POST", "/v1/cluster/members", `{"name":"a","id":"b","raft_addr":"h:1","http_addr":"h:1"}`).is(c.status, c.code)
			}
			for _, path := range []string{"/v1/leases/l", "/v1/leases", "/v1/kv/k", "/v1/kv"} {
				if c.read != 0 {
					if got := a.do("GET", path, ""); got.status != c.read {
						t.Errorf("GET %s: got %d, want %d", path, got.status, c.read)
					}
				}
				if got := a.do("GET", path+"?consistency=stale", ""); got.status != 200 && got.status != 404 {
					t.Errorf("GET %s: a stale read needs no leader, got %d", path, got.status)
				}
			}
		})
	}
}

func TestOutcomesThatTheStateMachineCannotMakeHereYet(t *testing.T) {
	a := newAPI(t)
	var o *fsmpb.Outcome
	a.node.onWrite = func(*fsmpb.Write) (cluster.Reply[*fsmpb.Outcome], error) {
		return cluster.Reply[*fsmpb.Outcome]{Outcome: o, Index: 77}, nil
	}
	put := func() *answer { return a.do("PUT", "/v1/kv/k", "v", "Fencing-Token", "1") }
	o = &fsmpb.Outcome{Code: fsmpb.Code_CODE_FORBIDDEN}
	if index := put().is(403, "forbidden").header.Get("Fencepost-Index"); index != "77" {
		t.Errorf("Fencepost-Index: got %s, want 77", index)
	}
	o = &fsmpb.Outcome{Code: fsmpb.Code_CODE_INVALID_REQUEST, Field: "key"}
	put().is(400, "invalid_request").has("field", "key")
	o = &fsmpb.Outcome{} // done, but nothing of the operation: a bug must not pass for success
	put().is(500, "internal")
	o = nil
	a.node.onWrite = func(*fsmpb.Write) (cluster.Reply[*fsmpb.Outcome], error) { panic("bug") }
	put().is(500, "internal")
	a.node.onJoin = func(*fsmpb.Node) error { return cluster.ErrNameInUse }
	a.do("POST", "/v1/cluster/members", `{"name":"a","id":"b","raft_addr":"h:1","http_addr":"h:1"}`).is(409, string(wire.CodeNameInUse))
	a.node.onJoin = func(*fsmpb.Node) error { return cluster.ErrUnproven }
	a.do("POST", "/v1/cluster/members", `{"name":"a","id":"b","raft_addr":"h:1","http_addr":"h:1"}`).is(409, string(wire.CodeUnproven))
}

// P11: a repetition is told the first outcome, and that this is what it is.
func TestP11_ARepeatedRefusalIsOfThePast(t *testing.T) {
	a := newAPI(t)
	holder := a.acquireToken("db")
	late := func() *answer {
		return a.do("POST", "/v1/leases/db/acquire", `{"holder":"late"}`, "Idempotency-Key", "mine").is(409, "lease_held")
	}
	for range 2 {
		late().has("detail", fmt.Sprintf("h holds it with token %d for another 10s, unless it renews", holder))
	}
	a.do("POST", "/v1/leases/db/release", `{"token":`+token10(holder)+`}`).is(200, "")
	late().has("detail", fmt.Sprintf("h held it with token %d when this request was decided; a repeat of this request gets the same answer", holder))
}

// A token is not told that its own lease has ended, if it is that of another one.
func TestP7_ARenewalUnderAnotherLeasesName(t *testing.T) {
	a := newAPI(t)
	owner := a.acquireToken("owner")
	other := a.acquireToken("other")
	renew := `{"token":` + token10(owner) + `}`
	a.do("POST", "/v1/leases/other/renew", renew).is(409, "lease_lost").
		has("reason", "wrong_lease", "detail", fmt.Sprintf("token %d belongs to lease owner, not to other", owner))
	a.do("POST", "/v1/leases/owner/release", renew).is(200, "")
	a.do("POST", "/v1/leases/other/renew", renew).is(409, "lease_lost").
		has("reason", "superseded", "detail", fmt.Sprintf("the lease has a newer token, %d", other))
}

func TestAWriteWithAnotherLeasesToken(t *testing.T) {
	a := newAPI(t)
	owner, other := token10(a.acquireToken("owner")), token10(a.acquireToken("other"))
	want := func(got *answer, detail string) {
		t.Helper()
		got.is(412, "wrong_lease").has("title", "Wrong lease", "detail", detail)
	}
	want(a.do("PUT", "/v1/kv/k", "v", "Fencing-Token", owner, "Fencing-Lease", "other"), "token "+owner+" belongs to lease owner, not to other")
	want(a.do("POST", "/v1/txn", `{"tokens":{"owner":`+owner+`,"third":`+other+`},"ops":[{"op":"delete","key":"k","lease":"owner"}]}`),
		"token "+other+" belongs to lease other, not to third")
}

// P6: a late write is told why, as exactly as the state machine knows, and never more.
func TestP6_ALateWriteIsToldWhoHasTheLeaseNow(t *testing.T) {
	a := newAPI(t)
	acquire := func(lease, more string) uint64 {
		return uint64(a.do("POST", "/v1/leases/"+lease+"/acquire", `{"ttl_ms":1000,`+more+`}`).is(200, "").body["token"].(float64))
	}
	release := func(lease string, token uint64) {
		a.do("POST", "/v1/leases/"+lease+"/release", fmt.Sprintf(`{"token":%d}`, token)).is(200, "")
	}
	late := func(key string, token uint64, want string, headers ...string) {
		t.Helper()
		got := a.do("PUT", "/v1/kv/"+key, "late", append(headers, "Fencing-Token", fmt.Sprint(token))...).is(412, "stale_token")
		if got.body["detail"] != want {
			t.Errorf("got %q, want %q", got.body["detail"], want)
		}
	}
	first := acquire("db", `"holder":"A"`)
	a.do("PUT", "/v1/kv/report", "by A", "Fencing-Token", fmt.Sprint(first)).is(200, "")
	release("db", first)
	late("report", first, fmt.Sprintf("token %d is stale: it was released", first))

	second := acquire("db", `"holder":"B"`)
	superseded := fmt.Sprintf("token %d is stale: lease db was granted to B with token %d", first, second)
	late("report", first, superseded)
	late("new", first, superseded, "Fencing-Lease", "db")
	late("new", first, fmt.Sprintf("token %d is not on record: it was released, ended too long ago, or never was a token", first))
	release("db", second)
	late("report", first, superseded)

	other := acquire("other", `"holder":"C"`)
	a.do("PUT", "/v1/kv/open", "x", "Fencing-Token", fmt.Sprint(other), "Fencing-Open", "true").is(200, "")
	a.node.pass(2000)
	late("open", other, fmt.Sprintf("token %d is stale: its time is up, and this write needs a lease that is still held", other), "Fencing-Guard", "held")

	old, newer := acquire("old", `"holder":"D"`), acquire("newer", `"holder":"E"`)
	a.do("PUT", "/v1/kv/open", "x", "Fencing-Token", fmt.Sprint(newer)).is(200, "")
	late("open", old, fmt.Sprintf("token %d is stale: a newer one has touched the key, whose watermark is %d", old, newer))
}
