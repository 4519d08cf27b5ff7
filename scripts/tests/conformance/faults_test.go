//go:build conformance && linux

package conformance

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/poll"
)

// fault is something that the proxy does to the requests that match.
type fault struct {
	proxy *proxy
	match match
	do    action
	met   []*exchange // guarded by the proxy's mutex
}

// inject adds a fault. Of those that match a request, the newest applies.
func (p *proxy) inject(m match, do action) *fault {
	p.mu.Lock()
	defer p.mu.Unlock()
	f := &fault{proxy: p, match: m, do: do}
	p.faults = slices.Insert(p.faults, 0, f)
	return f
}

func (f *fault) hits() []*exchange {
	f.proxy.mu.Lock()
	defer f.proxy.mu.Unlock()
	return f.met
}

// landed waits for the fault to meet a request.
func (f *fault) landed() *exchange {
	poll.Eventually(f.proxy.s.TB, "the fault lands", func() bool { return len(f.hits()) > 0 })
	return f.hits()[0]
}

// applied waits for the node to answer 200 to a request that the fault has met.
func (f *fault) applied() (a *answer) {
	poll.Eventually(f.proxy.s.TB, "the fault lands on a request that succeeds", func() bool {
		return slices.ContainsFunc(f.hits(), func(x *exchange) bool {
			a = x.answer.Load()
			return a != nil && a.status == http.StatusOK
		})
	})
	return a
}

func (f *fault) remove() {
	f.proxy.mu.Lock()
	defer f.proxy.mu.Unlock()
	f.proxy.faults = slices.DeleteFunc(f.proxy.faults, func(other *fault) bool { return other == f })
}

// A match selects requests. It is called under the proxy's mutex.
type match func(*exchange) bool

func everything(*exchange) bool { return true }
func changes(x *exchange) bool  { return x.Method != http.MethodGet }
func members(x *exchange) bool  { return x.URL.Path == "/v1/cluster" }
func watches(x *exchange) bool  { return x.URL.Path == "/v1/watch" }
func txns(x *exchange) bool     { return x.URL.Path == "/v1/txn" }
func acquires(x *exchange) bool { return changes(x) && strings.HasSuffix(x.URL.Path, "/acquire") }
func renewals(x *exchange) bool { return changes(x) && strings.HasSuffix(x.URL.Path, "/renew") }
func releases(x *exchange) bool { return changes(x) && strings.HasSuffix(x.URL.Path, "/release") }
func cancels(x *exchange) bool  { return changes(x) && strings.HasSuffix(x.URL.Path, "/cancel") }

// to matches the requests for a key.
func to(key string) match { return func(x *exchange) bool { return x.URL.Path == "/v1/kv/"+key } }

// first matches only once.
func first(m match) match {
	done := false
	return func(x *exchange) bool {
		hit := !done && m(x)
		done = done || hit
		return hit
	}
}

// badNodes matches everything at the first so many fronts that get a request of one kind.
// So the fault lands in whatever order the client asks.
func badNodes(count int, m match) match {
	var bad []*front
	return func(x *exchange) bool {
		if len(bad) < count && m(x) && !slices.Contains(bad, x.front) {
			bad = append(bad, x.front)
		}
		return slices.Contains(bad, x.front)
	}
}

// An action handles a request.
type action func(*exchange)

func pass(x *exchange) {
	if watches(x) {
		x.stream(func([]byte) bool { return false })
		return
	}
	x.reply(x.ask(x.Context()))
}

// reset closes the connection without an answer.
func reset(*exchange) { panic(http.ErrAbortHandler) }

func hang(x *exchange) { <-x.Context().Done(); reset(x) }

// trickle sends an answer that never ends, and is never silent for long.
func trickle(x *exchange) {
	for x.Context().Err() == nil {
		io.WriteString(x.w, " ")
		http.NewResponseController(x.w).Flush()
		time.Sleep(100 * time.Millisecond)
	}
}

// after lets the node apply the request, and then does something else than to answer.
func after(do action) action { return func(x *exchange) { x.ask(x.Context()); do(x) } }

// loseOneSuccess loses the first answer that is a 200, and passes all others.
func loseOneSuccess() action {
	lose := make(chan struct{}, 1)
	lose <- struct{}{}
	return func(x *exchange) {
		a := x.ask(x.Context())
		if a.status == http.StatusOK {
			select {
			case <-lose:
				reset(x)
			default:
			}
		}
		x.reply(a)
	}
}

// duplicate sends the request twice at once. The client gets the later answer.
func duplicate(x *exchange) {
	answers := make(chan *answer, 2)
	for range 2 {
		go func() { answers <- x.ask(x.Context()) }()
	}
	<-answers
	x.reply(<-answers)
}

// refuse answers with an error code, as a node would.
func refuse(code wire.Code) action {
	return func(x *exchange) {
		status, title := code.HTTP()
		body, _ := json.Marshal(fields{"status": status, "code": code, "title": title, "detail": "injected"})
		x.reply(&answer{status, http.Header{"Content-Type": {wire.ContentTypeProblem}, wire.HeaderNode: {"n1"}}, body})
	}
}

// errorPage answers as a proxy would. Like some, it quotes the request.
func errorPage(status int) action {
	return func(x *exchange) {
		page := fmt.Sprintf("<html>%s. You sent: %s</html>", http.StatusText(status), x.Header.Get("Authorization"))
		x.reply(&answer{status, http.Header{"Content-Type": {"text/html"}}, []byte(page)})
	}
}
