package faultproxy

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"fencepost/scripts/testkit/poll"
)

// A Fault is an action that the proxy takes on the requests that match.
type Fault struct {
	proxy  *Proxy
	match  Match
	action Action
	hits   []*Exchange
}

// Inject adds a fault. If several faults match a request, the newest applies.
func (p *Proxy) Inject(match Match, action Action) *Fault {
	f := &Fault{proxy: p, match: match, action: action}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.faults = slices.Insert(p.faults, 0, f)
	return f
}

// Remove ends the fault. Once it returns, the fault gets no more hits.
func (f *Fault) Remove() {
	f.proxy.mu.Lock()
	defer f.proxy.mu.Unlock()
	f.proxy.faults = slices.DeleteFunc(f.proxy.faults, func(other *Fault) bool { return other == f })
}

// Hits lists the requests that the fault has met so far.
func (f *Fault) Hits() []*Exchange {
	f.proxy.mu.Lock()
	defer f.proxy.mu.Unlock()
	return slices.Clone(f.hits)
}

// Landed waits for the fault to meet a request, and returns the first one.
func (f *Fault) Landed(t testing.TB) *Exchange {
	t.Helper()
	poll.Eventually(t, "the fault lands", func() bool { return len(f.Hits()) > 0 })
	return f.Hits()[0]
}

// Applied waits for the node to answer 200 to a request that the fault has met, and returns that answer.
func (f *Fault) Applied(t testing.TB) *Answer {
	t.Helper()
	var answer *Answer
	poll.Eventually(t, "the fault lands on a request that succeeds", func() bool {
		for _, x := range f.Hits() {
			for _, answer = range x.Answers() {
				if answer.Status == http.StatusOK {
					return true
				}
			}
		}
		return false
	})
	return answer
}

// A Match selects requests. The proxy calls it with its mutex held, so it may keep state, but must not call the proxy.
type Match func(*Exchange) bool

// Everything matches all requests.
func Everything(*Exchange) bool { return true }

// Changes matches all requests but reads.
func Changes(x *Exchange) bool { return x.Method != http.MethodGet }

// PathEndsWith matches the requests whose path has this suffix.
func PathEndsWith(suffix string) Match {
	return func(x *Exchange) bool { return strings.HasSuffix(x.URL.Path, suffix) }
}

// First matches only once.
func First(match Match) Match {
	done := false
	return func(x *Exchange) bool {
		if done {
			return false
		}
		done = match(x)
		return done
	}
}

// BadNodes matches everything at the first count fronts that get a matching request.
// So the fault lands in whatever order the client tries the nodes.
func BadNodes(count int, match Match) Match {
	var bad []*Front
	return func(x *Exchange) bool {
		if len(bad) < count && match(x) && !slices.Contains(bad, x.Front) {
			bad = append(bad, x.Front)
		}
		return slices.Contains(bad, x.Front)
	}
}
