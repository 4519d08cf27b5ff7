package browser_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os/exec"
	"sync"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/tests/browser"
)

const (
	isPolling = `document.querySelector('[role=status]')?.innerText === 'Every 10 s'`
	// failedRun is the record of a job whose only run has failed.
	failedRun = `{"runs":[{"value":"v","started":"2026-01-05T03:00:00Z","state":"trying","not_started":"not found"}]}`
)

// openAs opens a place of the page at base, and signs in.
func openAs(b *browser.Browser, base, place, token string) *browser.Page {
	p := b.Open(base+"/ui/"+place, 1280, 860)
	signIn(p, token)
	return p
}

func visit(p *browser.Page, place string) { p.Must(fmt.Sprintf(`location.hash = %q`, place), nil) }

// says waits until an element's text matches the pattern want, and none of the patterns not.
func says(p *browser.Page, selector, want string, not ...string) {
	matches := func(pattern string) string {
		return fmt.Sprintf(`new RegExp(%q, 's').test(document.querySelector(%q)?.innerText ?? '')`, pattern, selector)
	}
	condition := matches(want)
	for _, pattern := range not {
		condition += " && !" + matches(pattern)
	}
	p.Await(fmt.Sprintf("%s says %q, and not %q", selector, want, not), condition)
}

// press gives a button the focus and clicks it, as a user does.
func press(p *browser.Page, within, label string) {
	button := fmt.Sprintf(`[...document.querySelectorAll(%q)].find(b => b.innerText === %q)`, within+" button:enabled", label)
	p.Await("there is a button "+label+" in "+within, `(b => b && (b.focus(), b.click(), true))(`+button+`)`)
}

func hasFocus(p *browser.Page, selector string) {
	p.Await(selector+" has the focus", fmt.Sprintf(`document.activeElement.matches(%q)`, selector))
}

// hold acquires a lease for 50 minutes. more has further fields of the request, after a comma.
func (c *cluster) hold(name, holder, more string) uint64 {
	c.t.Helper()
	a := c.API.Do("POST", "/v1/leases/"+url.PathEscape(name)+"/acquire", fmt.Sprintf(`{"holder":%q,"ttl_ms":3000000%s}`, holder, more))
	if a.Status != http.StatusOK {
		c.t.Fatalf("acquire %s: %s", name, a)
	}
	return a.Number("token")
}

// queue has somebody wait for a lease that has no waiters yet, and returns the ticket.
func (c *cluster) queue(name, holder string) uint64 {
	c.t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	var waiting sync.WaitGroup
	c.t.Cleanup(func() {
		cancel()
		waiting.Wait()
	})
	body := fmt.Sprintf(`{"holder":%q,"ttl_ms":3000000,"wait_ms":300000}`, holder)
	waiting.Go(func() {
		c.Nodes[0].DoContext(ctx, "POST", "/v1/leases/"+name+"/acquire", body, "Authorization", "Bearer "+c.Token)
	})
	c.API.AwaitQueue(name, 1)
	return nodes.Reply{Body: c.API.Do("GET", "/v1/leases/"+name, "").List("waiters")[0]}.Number("ticket")
}

// auth changes the permissions file of the running nodes.
func (c *cluster) auth(args ...string) {
	c.t.Helper()
	if out, err := exec.Command(c.Program, append(append([]string{"auth"}, args...), "--auth-file", c.AuthFile)...).CombinedOutput(); err != nil {
		c.t.Fatalf("auth %v: %v\n%s", args, err, out)
	}
}

// front starts a proxy for a node, and returns its URL. It passes on the requests for which intercept returns false.
func (c *cluster) front(n *nodes.Node, intercept func(http.ResponseWriter, *http.Request) bool) string {
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.HTTP})
	proxy.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) }
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !intercept(w, r) {
			proxy.ServeHTTP(w, r)
		}
	}))
	c.t.Cleanup(func() {
		server.Listener.Close() // the page would open its watch again
		server.CloseClientConnections()
		server.Close()
	})
	return server.URL
}
