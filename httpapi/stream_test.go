package httpapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"fencepost/cluster"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/access"
	"fencepost/httpapi/internal/admission"
	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/internal/multiplex"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/bubble"
)

const getLine = `{"id":1,"op":"get_lease","name":"jobs/a"}`

func TestP11_ARetryIsAppliedOnceWhicheverWayItArrives(t *testing.T) {
	for _, first := range []string{"plain", "stream"} {
		a := newAPI(t)
		s := a.openStream()
		token := token10(a.acquireToken("l"))
		for i, call := range [][]string{
			{"POST", "/v1/leases/m/acquire", `{"holder":"h","metadata":{"a":"b"}}`},
			{"PUT", "/v1/kv/a%20b/%C3%A4", "v", "Fencing-Token", token, "If-None-Match", "*", "Content-Type", "text/plain", "Fencing-Open", "true"},
			{"PUT", "/v1/kv/k", "", "Fencing-Token", token, "Fencing-Guard", "latest", "Fencing-Lease", "l", "Content-Type", "application/x-www-form-urlencoded"},
			{"POST", "/v1/kv/k/fence", "", "Fencing-Token", token, "Fencing-Guard", "held"},
			{"DELETE", "/v1/kv/k", "", "Fencing-Token", token, "If-Match", "VERSION"},
			{"POST", "/v1/txn", `{"token":` + token + `,"ops":[{"op":"put","key":"t","value_base64":"","if_version":0}]}`},
			{"POST", "/v1/leases/l/release", `{"token":` + token + `}`},
		} {
			headers := append(call[3:], "Idempotency-Key", fmt.Sprint("key", i))
			if at := slices.Index(headers, "VERSION"); at >= 0 {
				headers[at] = a.do("GET", "/v1/kv/k", "").header.Get("Etag")
			}
			line, _ := a.asLine(call[0], call[1], call[2], headers...)
			ways := []func() string{
				func() string {
					return strings.TrimSpace(string(a.do(call[0], call[1], call[2], headers...).is(200, "").raw))
				},
				func() string { return string(s.ask(line, "").Result) },
			}
			if first == "stream" {
				slices.Reverse(ways)
			}
			if once, again := ways[0](), ways[1](); once != again {
				t.Errorf("%v, %s first: got %s, and then %s", call, first, once, again)
			}
		}
	}
}

func TestAStreamAnswersInAnyOrder(t *testing.T) {
	a := newAPI(t)
	s, proceed := a.openStream(), make(chan struct{})
	a.node.onWrite = func(*fsmpb.Write) (reply cluster.Reply[*fsmpb.Outcome], err error) {
		<-proceed
		return reply, cluster.ErrOutcomeUnknown
	}
	s.send(`{"id":7,"op":"fence","name":"k","token":1,"idempotency_key":"k"}` + "\r\n" + getLine)
	if got := s.next(); got.ID != 1 || got.Problem.Code != wire.CodeNotFound || got.Index != a.node.index() {
		t.Errorf("first: got %+v", got)
	}
	close(proceed)
	if got := s.next(); got.ID != 7 || got.Problem.Status != http.StatusGatewayTimeout {
		t.Errorf("second: got %+v", got)
	}
	metrics := string(a.do("GET", "/metrics", "").raw)
	for _, want := range []string{"fencepost_streams 1", "fencepost_stream_operations_total 2", "fencepost_outcomes_unknown_total 1", `{code="504",method="POST",route="/v1/kv/{key}/fence"} 1`} {
		if !strings.Contains(metrics, want) {
			t.Errorf("the metrics lack %s", want)
		}
	}
}

func TestABadOperationIsRefusedAndTheStreamGoesOn(t *testing.T) {
	a := newAPI(t)
	s, token := a.openStream(), a.acquireToken("l")
	a.do("PUT", "/v1/kv/large", strings.Repeat("v", wire.MaxStreamRead), "Fencing-Token", token10(token)).is(200, "")
	a.do("PUT", "/v1/kv/encoded", strings.Repeat("v", wire.MaxStreamRead*7/8), "Fencing-Token", token10(token)).is(200, "")
	before := a.node.index()
	for fields, want := range map[string]string{
		`"op":"watch"`:                    "op",
		`"op":"get"`:                      "key",
		`"op":"get","name":"a//b"`:        "key",
		`"op":"get","name":"large"`:       "result",
		`"op":"get","name":"encoded"`:     "result",
		`"op":"get","name":"k","body":{}`: "body",
		`"op":"put","name":"k","token":2`: "Idempotency-Key",
		`"op":"release","name":"l",KEY`:   "body",
		`"op":"delete","name":"k",KEY,"token":2,"value_base64":"AA=="`:                      "value_base64",
		`"op":"put","name":"k",KEY,"token":2,"guard":""`:                                    "Fencing-Guard",
		`"op":"put","name":"k",KEY,"token":2,"lease":""`:                                    "Fencing-Lease",
		`"op":"put","name":"k",KEY,"token":2,"content_type":"a\r\nSet-Cookie: b"`:           "Content-Type",
		`"op":"put","name":"k",KEY,"token":9007199254740992`:                                "Fencing-Token",
		`"op":"acquire","name":"m",KEY,"body":{"holder":"h","wait_ms":1}`:                   "wait_ms",
		`"op":"acquire","name":"m",KEY,"body":{"holder":"h"},"if_version":0`:                "if_version",
		`"op":"txn",KEY,"guard":"held","body":{"token":2,"ops":[{"op":"fence","key":"k"}]}`: "guard",
		`"op":"txn",KEY,"body":{"token":2,"guard":null,"ops":[{"op":"fence","key":"k"}]}`:   "guard",
	} {
		s.send(`{"id":1,` + strings.Replace(fields, "KEY", `"idempotency_key":"k"`, 1) + "}")
		if got := s.next(); got.ID != 1 || got.Problem == nil || got.Problem.Field != want {
			t.Errorf("%s: got %+v, %+v, want a problem with %s", fields, got, got.Problem, want)
		}
	}
	s.ask(`{"id":1,"op":"put","name":"k","idempotency_key":"k"}`, wire.CodeTokenRequired)
	if a.node.index() != before {
		t.Error("a refused operation has reached the log")
	}
}

func TestP15_AMalformedLineEndsItsStreamAlone(t *testing.T) {
	a := newAPI(t)
	other := a.openStream()
	for line, field := range map[string]string{
		``: "body", `GET / HTTP/1.1`: "body", `null`: "body", `{"id":1,"op":"get"} {}`: "body", "{\"id\":1,\"name\":\"\xff\"}": "name",
		`{"op":"get"}`: "id", `{"id":-1}`: "id", `{"id":1,"id":2}`: "id", `{"id":1,"tokn":2}`: "tokn",
		`{"id":1,"op":"put","if_version":null}`: "if_version", `{"id":1,"op":"put","value_base64":"!"}`: "value_base64",
		`{"id":1,"name":"` + strings.Repeat("n", wire.MaxStreamLine) + `"}`: "line",
	} {
		s, code := a.openStream(), wire.CodeInvalidRequest
		if field == "line" {
			code = wire.CodeTooLarge
		}
		s.send(getLine + "\n" + line + "\n" + `{"id":2,"op":"acquire","name":"jobs/a","idempotency_key":"k","body":{"holder":"h"}}`)
		if got := s.next(); got.ID != 1 {
			t.Errorf("%.40s: the line before it got %+v", line, got)
		}
		if got := s.endsWith(code); got.Field != field {
			t.Errorf("%.40s: got %+v, want a problem with %s", line, got, field)
		}
		other.ask(getLine, wire.CodeNotFound) // nor was the line after it applied
	}
}

func TestWhoGetsNoStream(t *testing.T) {
	a := newGuardedAPI(t, nil)
	refused := func(want int, headers ...string) {
		t.Helper()
		if _, resp := a.upgrade(headers...); resp.StatusCode != want {
			t.Errorf("%v: got %s, want %d", headers, resp.Status, want)
		}
	}
	refused(401)
	refused(400, "Authorization", bearer("all"), "Upgrade", "websocket")
	refused(403, "Authorization", bearer("all"), "Sec-Fetch-Site", "cross-site")
	a.handler.limits.ClientOpen = 1
	a.openStream("Authorization", bearer("worker"))
	refused(429, "Authorization", bearer("worker"))
	refused(403, "Authorization", a.signed("GET", wire.StreamPath, "", "all"), wire.HeaderPrincipal, "all")
	a.node.status.IsLeader = false
	refused(503, "Authorization", bearer("all"))
}

func TestAStreamEndsWithItsLeaderOrNode(t *testing.T) {
	a := newAPI(t)
	s, last := a.openStream(), a.openStream()
	last.ask(getLine, wire.CodeNotFound)
	a.node.mu.Lock()
	a.node.status.IsLeader = false
	a.node.mu.Unlock()
	s.send(getLine)
	s.endsWith(wire.CodeNoLeader)
	go a.handler.Close()
	last.endsWith(wire.CodeShuttingDown)
}

func TestAnOpenStreamFollowsThePermissions(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := newGuardedAPI(t, nil)
		go a.handler.auth.access.Run(t.Context())
		s := a.openStream("Authorization", bearer("worker"))
		change := func(edit func(worker *access.Principal)) {
			p, err := access.Load(a.node.permissionsFile)
			if err != nil {
				t.Fatal(err)
			}
			if edit(p.Principals["worker"]); access.Save(a.node.permissionsFile, p) != nil {
				t.Fatal("the permissions were not saved")
			}
			time.Sleep(time.Minute)
		}
		s.ask(getLine, wire.CodeNotFound)
		change(func(worker *access.Principal) { worker.Read = nil })
		s.ask(getLine, wire.CodeForbidden)
		change(func(worker *access.Principal) {
			worker.Read, worker.TokenHash = []string{"", "other"}, access.Hash("new")
		})
		s.send(getLine)
		s.endsWith(wire.CodeUnauthenticated)
	})
}

func TestP15_LimitsApplyToEachOperationOfAStream(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := newAPI(t)
		s := a.openStream()
		crowd(a, admission.Common)
		s.ask(getLine, wire.CodeOverloaded)
		s.ask(`{"id":1,"op":"get","name":"k"}`, wire.CodeNotFound) // another class
		time.Sleep(5 * time.Second)
		a.handler.limits.ClientRate = 3
		for range 3 {
			s.ask(getLine, wire.CodeNotFound)
		}
		s.ask(getLine, wire.CodeTooManyRequests)
		s.ask(`{"id":1,"op":"release","name":"l","idempotency_key":"k","body":{"token":1}}`, "")
		time.Sleep(multiplex.IdleBound)
		s.endsWith(wire.CodeInvalidRequest)
	})
}

func TestAnAcquireEndsWithItsStream(t *testing.T) {
	leader := patient{newMemory("n1"), make(chan struct{}), make(chan struct{})}
	a := &api{t: t, handler: New(leader, Options{})}
	defer a.handler.Close()
	s := a.openStream()
	s.send(`{"id":1,"op":"acquire","name":"l","idempotency_key":"k","body":{"holder":"h"}}`)
	<-leader.entered
	s.conn.Close()
	<-leader.left
}

func TestP7_ACancelOfAnAttemptSparesItsRetry(t *testing.T) {
	a := newAPI(t)
	for key, attempts := range map[string]int{"once": 1, "twice": 2} {
		for range attempts {
			a.do("POST", "/v1/leases/"+key+"/acquire", acquireBody, "Idempotency-Key", key).is(200, "")
		}
		a.do("POST", "/v1/leases/"+key+"/cancel", `{"attempt":1}`, "Idempotency-Key", key).is(200, "").has("cancelled", attempts == 1)
		a.do("GET", "/v1/leases/"+key, "").has("held", attempts == 2)
	}
	for _, body := range []string{`{"attempt":0}`, `{"attempt":null}`, `{"attempt":1,"ticket":1}`} {
		a.do("POST", "/v1/leases/twice/cancel", body, "Idempotency-Key", "twice").is(400, "invalid_request").has("field", "attempt")
	}
}

// Whatever a line is, it gets one answer that the API knows. One that is taken means the same to encoding/json.
func FuzzStreamLine(f *testing.F) {
	for _, s := range []string{
		getLine, `{"id":2,"op":"acquire","name":"l","idempotency_key":"a","body":{"holder":"h","metadata":null}}`,
		`{"id":3,"op":"put","name":"\u00e4/\"","idempotency_key":"b","token":2,"guard":"held","lease":"l","open":true,"if_version":0,"content_type":"a/b","value_base64":"AQ=="}`,
		` {"op":"txn","id":4,"idempotency_key":"c","body": {"token":2,"ops":[{"op":"fence","key":"}"}]} } `, `{"id":5,"lease":null}`, `{"id":1e1}`, `[`,
	} {
		f.Add([]byte(s))
	}
	h := New(newMemory("n1"), Options{})
	s := &operationStream{h: h, caller: service.Caller{Authorizer: h.authorizer}}
	f.Fuzz(func(t *testing.T, line []byte) {
		var got, want wire.StreamRequest
		var answer []byte
		if run, err := s.Accept(t.Context(), line); err != nil {
			ended, end := context.WithCancel(t.Context())
			end() // so that it is not paced
			answer = s.Farewell(ended, err)
		} else {
			answer = run(t.Context(), nil)
			if err := errors.Join(document.DecodeLine(line, &got), json.Unmarshal(line, &want)); err != nil || !reflect.DeepEqual(got, want) {
				t.Fatalf("got %+v, want %+v: %v", got, want, err)
			}
		}
		var a wire.StreamAnswer
		err := json.Unmarshal(answer, &a)
		if err != nil || a.ID != want.ID || bytes.IndexByte(answer, '\n') != len(answer)-1 || a.Problem != nil && a.Problem.Status == http.StatusInternalServerError {
			t.Fatalf("got %q: %v", answer, err)
		}
	})
}
