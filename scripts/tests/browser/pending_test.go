package browser_test

import (
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp/kb"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/tests/browser"
)

// This file tests changes that are pending: the user has confirmed them, and no node has decided them yet.

func answerNoLeader(w http.ResponseWriter) {
	w.WriteHeader(http.StatusServiceUnavailable)
	fmt.Fprint(w, `{"code":"no_leader","status":503,"detail":"there is no leader"}`)
}

// holdBackoffs counts the page's POSTs in window.posts. A change's backoff then lasts until endBackoffs.
func holdBackoffs(p *browser.Page) {
	p.Must(`{
		const realFetch = fetch, realTimeout = setTimeout
		Object.assign(window, { posts: 0, backoffs: [] })
		window.fetch = (url, options) => { posts += options.method === 'POST'; return realFetch(url, options) }
		window.setTimeout = (f, ms) => (ms >= 500 && new Error().stack.includes('change.js') ? backoffs.push(f) : realTimeout(f, ms))
	}`, nil)
}

// endBackoffs waits for a backoff, and ends it. It returns how many POSTs the page has sent because of that.
func endBackoffs(p *browser.Page) (posts int) {
	p.Await("the change backs off", `backoffs.length > 0`)
	p.Must(`new Promise(done => { posts = 0; backoffs.splice(0).forEach(f => f()); setTimeout(() => done(posts)) })`, &posts)
	return posts
}

// drawn waits until the page has handled all input, and has been drawn.
func drawn(p *browser.Page) { p.Must(`new Promise(done => setTimeout(done, 150))`, nil) }

func confirm(p *browser.Page, within, label string) {
	press(p, within, label)
	press(p, "dialog[open]", label)
}

func TestAReleaseThatWasGivenUpIsNotMadeWhenTheLeaderReturns(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := start(t, nodes.Config{})
	c.hold("db", "batch-1", "")
	home, majority := c.Leader(), c.Followers()
	p := openPage(b, home, "#/leases/db")
	c.Kill(majority...)
	says(p, "body", `No leader`)

	confirm(p, ".holder", "Release")
	says(p, "dialog[open]", `Pending`)
	for _, barrier := range p.Barriers() {
		t.Error(barrier)
	}
	keepPicture(t, p, "pending.png")
	press(p, "dialog[open]", "Keep it")
	says(p, ".notice", `the release of db`)
	keepPicture(t, p, "given-up.png")

	c.StartAll()
	p.Await("the page is live", isLive)
	if a := c.API.Do("GET", "/v1/leases/db", ""); a.Body["held"] != true {
		t.Errorf("the lease was released: %s", a)
	}
}

func TestLeavingTheDialogEndsItsRetries(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := prepare(t, nodes.Config{Permissions: true})
	alice := c.addPrincipal("alice", "--admin", "--read", "", "--watch", "")
	c.StartAll()
	c.hold("db", "batch-1", "")
	c.queue("db", "batch-2")
	follower := c.Follower().Name
	base := c.front(c.Nodes[0], func(w http.ResponseWriter, r *http.Request) bool {
		if r.Method == http.MethodPost {
			answerNoLeader(w)
		}
		return r.Method == http.MethodPost
	})
	p := openAs(b, base, "", alice)
	holdBackoffs(p)

	keepIt := func() { press(p, "dialog[open]", "Keep it") }
	for _, way := range []struct {
		place, within, label, what string
		leave                      func()
	}{
		{"#/leases/db", ".holder", "Release", "the release of db", keepIt},
		{"#/leases/db", ".queue", "Cancel", "the removal of batch-2 from the queue of db", keepIt},
		{"#/nodes/" + follower, ".detail", "Make it the leader", "the transfer of leadership to " + follower, keepIt},
		{"#/leases/db", ".holder", "Release", "the release of db", func() { p.Key(kb.Escape, time.Now()) }},
		{"#/leases/db", ".holder", "Release", "the release of db", func() { p.Must(`history.back()`, nil) }},
		{"#/leases/db", ".holder", "Release", "the release of db", func() { visit(p, "#/keys") }},
		{"#/leases/db", ".holder", "Release", "the release of db", func() { p.Must(`dispatchEvent(new Event('pagehide'))`, nil) }},
		{"#/leases/db", ".holder", "Release", "the release of db", func() { p.Must(`document.querySelector('dialog').close()`, nil) }},
		{"#/leases/db", ".holder", "Release", "the last change", func() { c.auth("remove", "alice") }},
	} {
		visit(p, way.place)
		confirm(p, way.within, way.label)
		says(p, "dialog[open]", `Pending.*there is no leader`)
		way.leave()
		says(p, ".notice", `stopped trying `+way.what+`\. Its attempts have changed nothing`)
		p.Await("the dialog is gone", `!document.querySelector('dialog')`)
		if posts := endBackoffs(p); posts > 0 {
			t.Fatalf("%s was tried again", way.what)
		}
	}
}

func TestThePageSaysWhenAChangeMayHaveBeenApplied(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1})
	c.hold("db", "batch-1", "")
	// Each POST is handled by the next function. Without one, there is no leader.
	handlers := make(chan http.HandlerFunc, 1)
	base := c.front(c.Nodes[0], func(w http.ResponseWriter, r *http.Request) bool {
		if r.Method != http.MethodPost {
			return false
		}
		select {
		case handle := <-handlers:
			handle(w, r)
		default:
			answerNoLeader(w)
		}
		return true
	})
	p := b.Open(base+"/ui/#/leases/db", 1280, 860)
	holdBackoffs(p)
	p.Must(`{ const real = setInterval; window.setInterval = f => real(f, 3600_000) }`, nil) // no request times out
	const unknown = `outcome of the release of db is unknown.*may have been applied`

	// The user leaves while the node holds the request.
	var arrived, aborted atomic.Bool
	handlers <- func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body) // only then does the server notice an abort
		arrived.Store(true)
		<-r.Context().Done()
		aborted.Store(true)
	}
	confirm(p, ".holder", "Release")
	poll.Eventually(t, "the request arrives", arrived.Load)
	press(p, "dialog[open]", "Keep it")
	says(p, ".notice", unknown)
	hasFocus(p, ".notice button")
	poll.Eventually(t, "the request is aborted", aborted.Load)
	endBackoffs(p)

	// A proxy's error says nothing of the outcome, and later refusals don't either.
	handlers <- func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) }
	confirm(p, ".holder", "Release")
	endBackoffs(p)
	says(p, "dialog[open]", `Pending.*there is no leader`)
	press(p, "dialog[open]", "Keep it")
	says(p, ".notice", unknown)
	endBackoffs(p)

	// The release is applied, but its answer is lost. After five attempts, the user tries again.
	forward := func(r *http.Request) nodes.Reply {
		body, _ := io.ReadAll(r.Body) // the node refuses a part
		return c.Nodes[0].Do("POST", r.URL.Path, string(body), "Idempotency-Key", r.Header.Get("Idempotency-Key"))
	}
	handlers <- func(w http.ResponseWriter, r *http.Request) {
		forward(r)
		w.WriteHeader(http.StatusBadGateway)
	}
	confirm(p, ".holder", "Release")
	for range 4 {
		endBackoffs(p)
	}
	says(p, "dialog[open]", `outcome is unknown.*there is no leader`, `Pending`)
	says(p, ".detail", `Nobody holds it`)
	handlers <- func(w http.ResponseWriter, r *http.Request) { _, _ = w.Write(forward(r).Raw) }
	press(p, "dialog[open]", "Release")
	p.Await("it is done, and had an effect", `!document.querySelector('dialog, .notice')`)
}
