package httpapi

import (
	"bytes"
	"io"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/httpapi/internal/admission"
	"fencepost/httpapi/internal/multiplex"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/bubble"
)

// floodTime is how long a flood lasts, in fake time.
const floodTime = 2 * time.Second

// mostRefusals is how many a flood with so many requests in flight may get: its turns, and a
// second's worth of them in advance, and once a second those that took no turn.
func mostRefusals(inFlight int) int {
	seconds := int(floodTime / time.Second)
	return (seconds+2)*admission.RefusalsPerSecond + seconds*inFlight
}

func TestP15_RefusalsOnAStreamArePaced(t *testing.T) {
	for name, test := range map[string]struct {
		line string
		rate int
		want wire.Code
	}{
		"no token":          {`{"id":1,"op":"put","name":"jobs/k","idempotency_key":"k"}`, 0, wire.CodeTokenRequired},
		"no key":            {`{"id":1,"op":"put","name":"jobs/k","token":1}`, 0, wire.CodeInvalidRequest},
		"unknown operation": {`{"id":1,"op":"watch"}`, 0, wire.CodeInvalidRequest},
		"forbidden":         {`{"id":1,"op":"put","name":"other","token":1,"idempotency_key":"k"}`, 0, wire.CodeForbidden},
		"above its rate":    {`{"id":1,"op":"put","name":"jobs/k","token":1,"idempotency_key":"k"}`, 1, wire.CodeTooManyRequests},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				a := newGuardedAPI(t, nil)
				s := a.openStream("Authorization", bearer("worker"))
				a.handler.limits.ClientRate = test.rate
				most := mostRefusals(multiplex.ConnUnits)
				go io.WriteString(s.conn, strings.Repeat(test.line+"\n", most+1))
				refused := 0
				for began := time.Now(); time.Since(began) < floodTime; {
					line, err := s.lines.ReadBytes('\n')
					if err != nil {
						t.Fatal(err)
					}
					if bytes.Contains(line, []byte(`"`+test.want+`"`)) {
						refused++
					}
					if refused > most-10 {
						t.Fatalf("%d refusals within %s", refused, time.Since(began))
					}
				}
				if refused < admission.RefusalsPerSecond {
					t.Errorf("%d refusals with %s, want at least %d", refused, test.want, admission.RefusalsPerSecond)
				}
			})
		})
	}
}

// floodWith sends a request from so many connections until floodTime is over, or until too many were answered.
func floodWith(a *api, connections int, method, target, authorization string, want int) (wait func() int) {
	var refused atomic.Int64
	var running sync.WaitGroup
	began := time.Now()
	for range connections {
		running.Go(func() {
			for time.Since(began) < floodTime && int(refused.Load()) <= mostRefusals(connections) {
				w, r := httptest.NewRecorder(), httptest.NewRequest(method, target, nil)
				r.Header.Set("Authorization", authorization)
				a.handler.ServeHTTP(w, r)
				if w.Code != want {
					a.t.Errorf("got %d, want %d", w.Code, want)
					return
				}
				refused.Add(1)
			}
		})
	}
	return func() int {
		running.Wait()
		return int(refused.Load())
	}
}

func TestP15_RefusalsOfPlainRequestsArePaced(t *testing.T) {
	for name, test := range map[string]struct {
		method, target, authorization string
		want                          int
	}{
		"no token":        {"PUT", "/v1/kv/jobs/k", bearer("worker"), 428},
		"no body":         {"POST", "/v1/leases/jobs/a/renew", bearer("worker"), 400},
		"no such path":    {"GET", "/v2", "", 404},
		"wrong method":    {"PATCH", "/v1/kv/jobs/k", "", 405},
		"unauthenticated": {"GET", "/v1/kv/jobs/k", "Bearer wrong", 401},
		"forbidden":       {"PUT", "/v1/kv/other", bearer("worker"), 403},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				const connections = 100
				got := floodWith(newGuardedAPI(t, nil), connections, test.method, test.target, test.authorization, test.want)()
				if most := mostRefusals(connections); got > most || got < admission.RefusalsPerSecond {
					t.Errorf("%d refusals, want %d to %d", got, admission.RefusalsPerSecond, most)
				}
			})
		})
	}
}

func TestP15_AFloodOfRefusalsDelaysNothingElse(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := newGuardedAPI(t, nil)
		worker := []string{"Authorization", bearer("worker")}
		wait := floodWith(a, 2*admission.RenewSlots, "POST", "/v1/leases/jobs/a/renew", bearer("worker"), 400)
		time.Sleep(floodTime / 2)
		synctest.Wait()
		began := time.Now()
		token := a.do("POST", "/v1/leases/jobs/a/acquire", `{"holder":"h"}`, worker...).is(200, "").number("token")
		a.do("POST", "/v1/leases/jobs/a/renew", `{"token":`+token10(token)+`}`, worker...).is(200, "")
		a.do("POST", "/v1/leases/jobs/a/acquire", `{"holder":"other"}`, worker...).is(409, "lease_held")
		a.do("GET", "/v1/kv/k", "", "Authorization", "Bearer wrong").is(401, "unauthenticated") // another client
		if took := time.Since(began); took > 0 {
			t.Errorf("they waited %s", took)
		}
		wait()
	})
}

func TestP15_TheEndOfAMalformedStreamIsPaced(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := newGuardedAPI(t, nil)
		s := a.openStream("Authorization", bearer("worker"))
		wait := floodWith(a, 100, "PUT", "/v1/kv/other", bearer("worker"), 403)
		time.Sleep(floodTime / 2)
		began := time.Now()
		s.send("{")
		s.next()
		if time.Since(began) == 0 {
			t.Error("the refusal took no turn")
		}
		wait()
	})
}

// Each refusal that waits has a goroutine, so the node must not read all that the streams offer.
func TestP15_AStreamIsNotReadWhileItsRefusalsWait(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const streams, line = 8, `{"id":1,"op":"watch"}` + "\n"
		a := newAPI(t)
		var read atomic.Int64
		for range streams {
			s := a.openStream()
			go io.Copy(io.Discard, s.lines)
			go func() {
				for range 2 * multiplex.ConnUnits {
					if _, err := io.WriteString(s.conn, line); err != nil {
						return
					}
					read.Add(1)
				}
			}()
		}
		synctest.Wait()
		if got := read.Load(); got < 100 || got > admission.RefusalsPerSecond {
			t.Errorf("%d lines were read at once, want 100 to %d", got, admission.RefusalsPerSecond)
		}
	})
}
