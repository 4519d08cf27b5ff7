//go:build linux

package testbed

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"fencepost/scripts/testkit/check"
	"fencepost/scripts/testkit/nodes"
)

// Each fault is done to one mutation, and what the proxy sends of its own is
// recorded as that.
func TestReplyProxy(t *testing.T) {
	for _, tt := range []struct {
		what     BadReply
		answered bool // the client
		before   int32
		after    int32 // requests at the node once what was held has been sent
		own      int   // exchanges recorded
	}{
		{AnswerLost, false, 1, 1, 0},
		{askedTwice, true, 2, 2, 1},
		{HeldBack, false, 0, 1, 1},
	} {
		var asked atomic.Int32
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
			body, _ := io.ReadAll(q.Body)
			if q.Method == http.MethodPut && (string(body) != "v" || q.Header.Get("Idempotency-Key") != "k") {
				t.Errorf("%s: the node got %q under %q", tt.what, body, q.Header.Get("Idempotency-Key"))
			}
			if q.Method == http.MethodPut {
				asked.Add(1)
			}
			w.Header().Set("X-Told", "yes")
			io.WriteString(w, "answer")
		}))
		rec := check.NewRecorder()
		p, err := newReplyProxy(&Node{Node: &nodes.Node{Process: nodes.Process{Name: "n1"}, HTTP: strings.TrimPrefix(server.URL, "http://")}}, "127.0.0.1:0", rec, nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		o := p.Order(tt.what)
		get, err := http.Get(p.url() + "/v1/kv/a")
		if err != nil || get.Header.Get("X-Told") != "yes" {
			t.Errorf("%s: a read was spoilt: %v", tt.what, err)
		}
		get.Body.Close()
		q, _ := http.NewRequest(http.MethodPut, p.url()+"/v1/kv/a", strings.NewReader("v"))
		q.Header.Set("Idempotency-Key", "k")
		// Not the default transport, which would send it again.
		resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(q)
		if err == nil {
			resp.Body.Close()
		}
		if (err == nil) != tt.answered {
			t.Errorf("%s: the client got %v, %v", tt.what, resp, err)
		}
		<-o.Met
		if got := asked.Load(); tt.what != askedTwice && got != tt.before {
			t.Errorf("%s: the node was asked %d times before, want %d", tt.what, got, tt.before)
		}
		o.Send(t.Context())
		if got := asked.Load(); got != tt.after {
			t.Errorf("%s: the node was asked %d times in all, want %d", tt.what, got, tt.after)
		}
		own := rec.History().Exchanges
		if len(own) != tt.own {
			t.Errorf("%s: %d exchanges are recorded, want %d", tt.what, len(own), tt.own)
		}
		for _, x := range own {
			if x.Client != ProxyClient+"n1" || x.Key != "k" || x.Status != http.StatusOK {
				t.Errorf("%s: recorded %+v", tt.what, x)
			}
		}
		p.close()
		server.Close()
	}
}

// An order that nothing meets can be taken back, and does nothing then.
func TestAnOrderCanBeTakenBack(t *testing.T) {
	p := &ReplyProxy{}
	o := p.Order(AnswerLost)
	if !p.Cancel(o) {
		t.Error("it is said to have been met")
	}
	if p.take(&http.Request{Method: http.MethodPut}) != nil {
		t.Error("it is still there")
	}
	o = p.Order(HeldBack)
	if p.take(&http.Request{Method: http.MethodPut}) != o || p.Cancel(o) {
		t.Error("it was met, and could be taken back")
	}
}

// Two attacks at once must not take each other's order away.
func TestAProxyTakesOneOrderAtATime(t *testing.T) {
	p := new(ReplyProxy)
	first := p.Order(AnswerLost)
	if first == nil || p.Order(HeldBack) != nil {
		t.Fatal("a second order was taken beside the first")
	}
	if !p.Cancel(first) || p.Order(HeldBack) == nil {
		t.Error("no order is taken after the first was taken back")
	}
}
