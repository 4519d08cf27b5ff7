package browser_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/tests/browser"
)

// A browser sends a POST of text/plain to another site without asking that site first.
func TestAPageOfAnotherSiteCannotAcquire(t *testing.T) {
	c := start(t, nodes.Config{Count: 1})
	node, err := url.Parse(c.Nodes[0].URL())
	if err != nil {
		t.Fatal(err)
	}
	// The page can't see its answers, so a proxy notes them. That also proves that each request was sent.
	statuses := make(chan int, 1)
	proxy := httputil.NewSingleHostReverseProxy(node)
	proxy.ModifyResponse = func(r *http.Response) error {
		if r.Request.Method == http.MethodPost {
			statuses <- r.StatusCode
		}
		return nil
	}
	front := httptest.NewServer(proxy)
	t.Cleanup(front.Close)
	other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, "<!doctype html><iframe name=answer></iframe>")
	}))
	t.Cleanup(other.Close)

	const fetch = `void fetch(%q, {method: 'POST', mode: 'no-cors', body: '{"holder":"page"}'})`
	const beacon = `navigator.sendBeacon(%q, '{"holder":"page"}')`
	const form = `document.body.insertAdjacentHTML('beforeend',
		'<form method=post enctype=text/plain target=answer action=%q><input name=\'{"holder":"a\' value=\'b"}\'></form>');
		document.forms[0].submit()`
	b := browser.Start(t)
	send := func(from, script string) int {
		page := b.Open(from, 800, 600)
		defer page.Close()
		if err := page.Do(fmt.Sprintf(script, front.URL+"/v1/leases/h/acquire"), nil); err != nil {
			t.Fatal(err)
		}
		select {
		case status := <-statuses:
			return status
		case <-time.After(time.Minute):
			t.Fatalf("%s sent nothing with %s", from, script)
			return 0
		}
	}

	for _, site := range []string{other.URL, strings.Replace(other.URL, "127.0.0.1", "localhost", 1)} {
		for _, script := range []string{fetch, beacon, form} {
			if got := send(site, script); got != http.StatusForbidden {
				t.Errorf("%s with %s: got %d, want 403", site, script, got)
			}
		}
	}
	if got := send(front.URL+"/ui/", fetch); got != http.StatusOK {
		t.Errorf("the node's own page: got %d, want 200", got)
	}
}
