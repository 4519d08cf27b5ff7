//go:build conformance && linux

package conformance

import (
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/poll"
)

const page = "<html><body>Back soon</body></html>"

func replyOK(x *exchange, contentType, body string) {
	x.Reply(&faultproxy.Answer{Status: http.StatusOK, Header: http.Header{"Content-Type": {contentType}}, Body: []byte(body)})
}

func maintenancePage(x *exchange) { replyOK(x, "text/html", page) }
func emptySuccess(x *exchange)    { replyOK(x, "application/json", "") }

// lookalike answers with another service's JSON, which has some of the API's more common names.
func lookalike(x *exchange) {
	replyOK(x, "application/json", `{"status":"released","name":"gateway","version":3,"token":"none","results":[],"keys":[],"nodes":[]}`)
}

// foreignEndpoint checks that each kind of call moves on from an endpoint whose 200 is not a node's.
func foreignEndpoint(do faultproxy.Action) func(*scene) {
	return func(s *scene) {
		meets := func(match faultproxy.Match, step func()) {
			bad := s.proxy.Inject(faultproxy.BadNodes(1, match), do)
			defer bad.Remove()
			step()
			bad.Landed(s)
		}
		a := s.connect().needs("lease", "list")
		name := s.name("job")
		key := s.name("k")
		from := s.index()
		var lease *call
		meets(acquires, func() {
			lease = a.ask(name, time.Hour, forever)
			equal(s, "the token", lease.token(), s.lease(name).Token)
		})
		meets(to(key), func() { lease.put(key, "first").want("ok") })
		equal(s, "the value after the put", s.value(key), "first")
		meets(txns, func() {
			lease.about("txn", fields{"ops": []client.TxnOp{client.PutOp(key, []byte("second"))}}).want("ok")
		})
		meets(to(key), func() { equal(s, "the value that was read", string(a.get(key).want("ok").Value), "second") })
		meets(faultproxy.PathEndsWith("/v1/kv"), func() {
			equal(s, "the keys", strings.Join(a.send("list", fields{"prefix": key}).want("ok").Keys.listed, " "), key)
		})
		meets(faultproxy.PathEndsWith(name), func() {
			equal(s, "the holders", len(a.send("lease", fields{"name": name}).want("ok").Holders), 1)
		})
		meets(watches, func() {
			equal(s, "the first event", a.send("watch", fields{"prefix": key, "from": from}).event("seen").Name, key)
		})
		meets(to(key), func() { lease.about("delete", fields{"key": key}).want("ok") })
		meets(releases, func() { lease.finish() })
		s.free(name)

		meets(renewals, func() {
			lease = a.hold(name, 10*time.Second)
			poll.Eventually(s, "a node renews the lease", func() bool {
				lease.running()
				return s.lease(name).Renewals > 0
			})
		})
		lease.finish()
	}
}

// onlyForeignEndpoints checks the outcome of each kind of call, and that its error names an address.
func onlyForeignEndpoints(do faultproxy.Action) func(*scene) {
	return func(s *scene) {
		lease := s.connect(impatient()).hold(s.name("job"), time.Hour)
		s.proxy.Inject(faultproxy.Everything, do)
		s.until("every call meets the fault, and its error names the proxy", func() bool {
			named := true
			for kind, c := range s.everyCall(lease, s.index()) {
				s.givesUp(c.call)
				got := c.result()
				if len(s.proxy.Seen(c.requests)) == 0 {
					named = false
					continue
				}
				want := "unknown"
				if kind == "get" || kind == "watch" || kind == "once" { // which reads its record first
					want = "unavailable"
				}
				c.wantBeforeWork(want)
				hasAddress := slices.ContainsFunc(s.proxy.Fronts(), func(f *faultproxy.Front) bool { return strings.Contains(got.Message, f.Address) })
				if !hasAddress || !strings.Contains(got.Message, "proxy") { // an attempt may have timed out
					s.Logf("%s: %s", kind, got)
					named = false
				}
			}
			return named
		})
	}
}

// fakeNode checks answers that a user's test may send in place of a node's.
func fakeNode(s *scene) {
	const forAllCalls = `{"token":7,"expires_in_ms":10000,"released":true,"version":8,"watermark":7,"results":[],"keys":[]}`
	a := s.connect(impatient()).needs("list")
	lease := a.hold(s.name("job"), time.Hour)
	answered := func(match faultproxy.Match, body string, send func() *call) {
		fake := s.proxy.Inject(match, func(x *exchange) { replyOK(x, "application/json", body) })
		defer fake.Remove()
		send().want("ok")
		fake.Landed(s)
	}
	for _, body := range []string{forAllCalls, `{"results":[{"op":"put","key":"k","version":8}]}`} {
		answered(txns, body, func() *call {
			return lease.about("txn", fields{"ops": []client.TxnOp{client.PutOp(s.name("k"), []byte("v"))}})
		})
	}
	for _, body := range []string{forAllCalls, `{"keys":[]}`, `{"keys":[],"next":null}`, `{"keys":[{"key":"k","version":8,"token":7,"size":1}],"count":1}`} {
		answered(faultproxy.PathEndsWith("/v1/kv"), body, func() *call { return a.send("list", fields{"prefix": "k"}) })
	}
	lease.finish()
}

// A node's answer counts without our headers, and with any value in it.
func strippedHeaders(s *scene) {
	stripped := s.proxy.Inject(func(x *exchange) bool { return !watches(x) }, func(x *exchange) {
		answer := *x.Ask(x.Context())
		answer.Header = answer.Header.Clone()
		maps.DeleteFunc(answer.Header, func(name string, _ []string) bool { return name != "Content-Type" })
		x.Reply(&answer)
	})
	a := s.connect().needs("list")
	name, key := s.name("job"), s.name("k")
	lease := a.hold(name, 10*time.Second)
	equal(s, "the number of keys", len(a.send("list", fields{"prefix": key}).want("ok").Keys.listed), 0)
	for _, value := range []string{page, "", `{"status":"ok"}`} {
		lease.put(key, value).want("ok")
		got := a.get(key).want("ok")
		equal(s, "the key is found", got.Found, true)
		equal(s, "the value", string(got.Value), value)
	}
	poll.Eventually(s, "the lease outlasts its TTL", func() bool {
		lease.running()
		return s.lease(name).Renewals > 3
	})
	lease.finish()
	s.free(name)
	stripped.Landed(s)
}

// A long wait takes several requests under one key. A broken connection has the same effect sooner.
func repeatedWaitNamesTheHolder(s *scene) {
	name := s.name("job")
	s.take(name)
	lost := s.proxy.Inject(faultproxy.First(acquires), faultproxy.After(faultproxy.Reset))
	got := s.connect().ask(name, time.Hour, time.Second).want("refused lease_held")
	lost.Landed(s)
	if !strings.Contains(got.Message, "suite holds it") || strings.Contains(got.Message, "Idempotency-Key") {
		s.Errorf("got %s, want the holder, and no advice about a key", got)
	}
}
