package httpapi

import (
	"context"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/scripts/testkit/bubble"
)

// With a limit of requests a second, renewals and releases are refused last.
func TestP15_RenewalsAreRefusedLast(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := newGuardedAPI(t, nil)
		a.handler.limits.ClientRate = 10
		as := func(name, method, target, body string) int {
			return a.do(method, target, body, "Authorization", bearer(name)).status
		}
		for i := range 10 {
			if got := as("worker", "GET", "/v1/leases/jobs/a", ""); got != 404 {
				t.Fatalf("request %d: %d", i, got)
			}
		}
		a.do("GET", "/v1/leases/jobs/a", "", "Authorization", bearer("worker")).is(429, "too_many_requests")
		for i := range 10 {
			if got := as("worker", "POST", "/v1/leases/jobs/a/renew", `{"token":1}`); got == 429 {
				t.Fatalf("renewal %d was refused", i)
			}
		}
		if got := as("worker", "POST", "/v1/leases/jobs/a/renew", `{"token":1}`); got != 429 {
			t.Errorf("any number of renewals is allowed: %d", got)
		}
		if got := as("reader", "GET", "/v1/leases/jobs/a", ""); got != 404 {
			t.Errorf("another client pays for it: %d", got)
		}
		time.Sleep(2 * time.Second)
		if got := as("worker", "GET", "/v1/leases/jobs/a", ""); got != 404 {
			t.Errorf("two seconds later: %d", got)
		}
	})
}

// One client can't have all watches and waiting requests.
func TestP15_OneClientCantKeepAllOpen(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := newGuardedAPI(t, nil)
		a.handler.limits.ClientOpen = 2
		a.do("POST", "/v1/leases/jobs/a/acquire", `{"holder":"h","ttl_ms":60000}`, "Authorization", bearer("worker")).is(200, "")
		ctx, end := context.WithCancel(t.Context())
		done := make(chan int, 2)
		go func() {
			r := httptest.NewRequestWithContext(ctx, "GET", "/v1/watch?prefix=jobs/", nil)
			r.Header.Set("Authorization", bearer("all"))
			w := httptest.NewRecorder()
			a.handler.ServeHTTP(w, r)
			done <- w.Code
		}()
		wait := func(name string) *answer {
			return a.do("POST", "/v1/leases/jobs/a/acquire", `{"holder":"h","wait_ms":60000}`, "Authorization", bearer(name))
		}
		go func() { done <- wait("all").status }()
		synctest.Wait()
		wait("all").is(429, "too_many_requests")
		a.do("POST", "/v1/leases/jobs/a/acquire", `{"wait_ms":60000}`, "Authorization", bearer("all")).is(400, "invalid_request")
		a.do("POST", "/v1/leases/jobs/b/acquire", `{"holder":"h"}`, "Authorization", bearer("all")).is(200, "")
		other := make(chan int, 1)
		go func() { other <- wait("worker").status }()
		synctest.Wait()
		if len(other) > 0 {
			t.Errorf("another client pays for it: %d", <-other)
		}
		a.node.pass(60_000) // the lease is over, and the next in the queue gets it
		end()
		<-done
		synctest.Wait()
		a.node.pass(60_000)
		a.node.pass(60_000)
		<-done
		<-other
		if n := a.handler.admission.Usages(2, 0)[0].Used; n != 0 {
			t.Errorf("a client still has %d open", n)
		}
	})
}
