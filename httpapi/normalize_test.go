package httpapi

import (
	"encoding/hex"
	"strings"
	"testing"

	"fencepost/cluster"
	"fencepost/fsm/fsmpb"
)

// Under one Idempotency-Key, another digest would be answered key_reused.
func TestSpellingsOfAnAcquireAreOneRequest(t *testing.T) {
	t.Parallel()
	a := newAPI(t)
	send := func(body string) *answer {
		t.Helper()
		return a.do("POST", "/v1/leases/l/acquire", body, "Idempotency-Key", "k")
	}
	token := send(`{"holder":"null"}`).is(200, "").number("token")
	for _, body := range []string{
		"\ufeff" + `{"holder":"null"}` + "\r\n",
		`{"holder":"null","ttl_ms":10000.0}`,
		`{"holder":"null","metadata":[]}`,
		`{"holder":"null","ttl_ms":"10000","metadata":[ ],"take":null}`,
		`{"holder":"null","ttl_ms":1e4,"slots":1.0,"grace_ms":0.0}`,
		`{"ttl_ms":null,"holder":"n\u0075ll","wait_ms":null,"grace_ms":null,"slots":null,"take":null,"metadata":null}`,
		"\ufeff" + `{"holder":"null","metadata":{"a/b":null},"ttl_ms":0.1E+5,"take" : null }`,
	} {
		send(body).is(200, "").has("token", token, "ttl_ms", 10000, "holder", "null")
	}
	a.do("POST", "/v1/leases/l/renew", `{"token":`+token10(token)+`.0,"ttl_ms":null}`).is(200, "").has("ttl_ms", 10000)
	a.do("POST", "/v1/renew", `{"leases":[{"name":"l","token":`+token10(token)+`e0,"ttl_ms":null}]}`).is(200, "")
	a.do("POST", "/v1/txn", `{"token":`+token10(token)+`,"tokens":null,"ops":[{"op":"put","key":"k","value_base64":"","if_version":0.0,`+
		`"lease":null,"content_type":null,"open":null,"to":null,"force":null},{"op":"fence","key":"l","value_base64":null}]}`).is(200, "")
	a.do("POST", "/v1/txn", `{"token":`+token10(token)+`,"ops":[{"op":"delete","key":"k","if_version":0.0}]}`).is(412, "version_mismatch")
}

func TestNullSwitchesOffNoCheck(t *testing.T) {
	t.Parallel()
	a := newAPI(t)
	const join = `"name":"n","id":"i","raft_addr":"a:1","http_addr":"a:2"}`
	for _, c := range []struct{ field, path, body string }{
		{"guard", "/v1/txn", `{"token":1,"guard":null,"ops":[{"op":"fence","key":"k"}]}`},
		{"lease", "/v1/txn", `{"token":1,"lease":null,"ops":[{"op":"fence","key":"k"}]}`},
		{"ops[0].if_version", "/v1/txn", `{"token":1.0,"ops":[{"op":"fence","key":"k","to":null,"if_version":null,"open":null}]}`},
		{"ops[0].if_version", "/v1/txn", `{"token":1,"ops":[{"op":"fence","key":"k","if_version":5,"if_version":null}]}`},
		{"ops[0].lease", "/v1/txn", `{"tokens":{"l":1},"ops":[{"op":"fence","key":"k","lease":null}]}`},
		{"ops[0].value_base64", "/v1/txn", `{"token":1,"ops":[{"op":"put","key":"k","value_base64":null}]}`},
		{"ops[0].to", "/v1/txn", `{"token":1,"ops":[{"op":"move","key":"k","to":null}]}`},
		{"ops[1]", "/v1/txn", `{"token":1,"ops":[{"op":"fence","key":"k"},null]}`},
		{"tokens.m", "/v1/txn", `{"tokens":{"l":1,"m":null},"ops":[{"op":"fence","key":"k","lease":"l"}]}`},
		{"token", "/v1/leases/l/release", `{"token":null}`},
		{"token", "/v1/leases/l/renew", `{"token":null}`},
		{"Idempotency-Key", "/v1/leases/l/cancel", `{"ticket":null}`},
		{"cluster_id", "/v1/cluster/members", `{"cluster_id":null,` + join},
		{"member", "/v1/cluster/members", `{"member":null,` + join},
		{"ttl", "/v1/leases/l/acquire", `{"holder":"h","ttl":null}`},
		{"ttl_ms", "/v1/leases/l/acquire", `{"holder":"h","ttl_ms":null,"ttl_ms":500}`},
		{"body", "/v1/leases/l/acquire", `{"holder":"h","ttl_ms":null} x`},
		{"holder", "/v1/leases/l/acquire", `{"holder":1e4}`},
		{"token", "/v1/leases/l/release", `{"token":4503599627370496.5}`}, // a float64 would round both
		{"token", "/v1/leases/l/release", `{"token":7.0000000000000000000001}`},
		{"token", "/v1/leases/l/release", `{"token":1e999999999}`},
	} {
		a.invalid(c.field, "POST", c.path, c.body)
	}
	a.do("POST", "/v1/txn", `{"token":null,"ops":[{"op":"fence","key":"k"}]}`).is(428, "token_required")
	a.do("POST", "/v1/leases/l/acquire", "\xff\xfe{\x00}\x00").has("detail", "body must be UTF-8, but looks like UTF-16")
}

// Digests are replicated, and a retry may reach a node of another release.
func TestDigestsAreThoseOfTheRelease(t *testing.T) {
	t.Parallel()
	a := newAPI(t)
	var got []string
	note := func(r *fsmpb.Request) (cluster.Reply[*fsmpb.Outcome], error) {
		got = append(got, hex.EncodeToString(r.Digest))
		return cluster.Reply[*fsmpb.Outcome]{}, cluster.ErrNoLeader
	}
	a.node.onAcquire = func(c *fsmpb.Acquire) (cluster.Reply[*fsmpb.Outcome], error) { return note(c.Request) }
	a.node.onWrite = func(c *fsmpb.Write) (cluster.Reply[*fsmpb.Outcome], error) { return note(c.Request) }
	a.do("POST", "/v1/leases/l/acquire", `{"holder":"null","metadata":{"a":"1.0"}}`)
	a.do("POST", "/v1/txn", `{ "token":1,"ops":[{"op":"fence","key":"null"}]}`)
	a.do("PUT", "/v1/kv/k", "\ufeffv", "Fencing-Token", "1", "If-Match", `"7"`)
	if want := "dce8a78c1368c549ee81eadb22b0995e 50735824fc2b2c9c435c4db8e3b1cefa e015cf9296ea36363a872ce869086bd5"; strings.Join(got, " ") != want {
		t.Errorf("got %v, want %s", got, want)
	}
}
