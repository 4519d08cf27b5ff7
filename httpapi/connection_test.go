package httpapi

import "testing"

// A Connection header tells who forwards a request to drop the headers that it names.
// What decides the request is never dropped: such a request is refused, by every node.
func TestP10_AConnectionHeaderDropsNoCondition(t *testing.T) {
	alsoOnTrunks(t, TestP10_AConnectionHeaderDropsNoCondition)
	p := newPair(t)
	token := token10(p.do("POST", "/v1/leases/l/acquire", acquireBody).is(200, "").number("token"))
	p.do("PUT", "/v1/kv/k", "old", "Fencing-Token", token).is(200, "")
	entries := p.leader.index()
	for _, header := range [][2]string{
		{"If-Match", `"1"`}, {"if-none-match", "*"}, {"Fencing-Guard", "held"}, {"Fencing-Lease", "other"}, {"Idempotency-Key", "mine"}, {"Content-Type", "a/b"},
	} {
		got := p.do("PUT", "/v1/kv/k", "new", "Fencing-Token", token, header[0], header[1], "Connection", "keep-alive, "+header[0])
		if got.is(400, "invalid_request").has("field", "Connection"); p.leader.index() != entries {
			t.Fatalf("%s: an entry was made", header[0])
		}
	}
	direct := &api{t: t, node: p.leader, handler: New(p.leader, Options{}), spec: p.spec}
	defer direct.handler.Close()
	direct.invalid("Connection", "PUT", "/v1/kv/k", "new", "Fencing-Token", token, "If-Match", `"1"`, "Connection", "If-Match")
	// What clients do send is taken, such as curl's offer of HTTP/2.
	p.do("PUT", "/v1/kv/k", "new", "Fencing-Token", token, "Connection", "Upgrade, HTTP2-Settings", "Upgrade", "h2c", "HTTP2-Settings", "AA").is(200, "")
	p.do("PUT", "/v1/kv/k", "new", "Fencing-Token", token, "Connection", ", TE,close", "TE", "trailers").is(200, "")
}
