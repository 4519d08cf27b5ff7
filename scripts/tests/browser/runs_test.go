package browser_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/tests/browser"
)

// overflowing lists the elements that reach beyond their card, the details or the list.
const overflowing = `[...document.querySelectorAll('.holder, .detail, .list')].flatMap(card => {
	const edge = card.getBoundingClientRect().right - (card.matches('.holder') ? 16 : 0)
	const inside = [...card.querySelectorAll('*')].filter(e => !e.closest('.band'))
	return inside.filter(e => e.getBoundingClientRect().right > edge).map(e => e.outerHTML.slice(0, 80))
})`

func signIn(p *browser.Page, token string) {
	p.Await("it asks who is there", `document.querySelector('input[type=password]')`)
	p.Must(fmt.Sprintf(`{ const i = document.querySelector('input'); i.value = %q; i.dispatchEvent(new Event('input')) }`, token), nil)
	p.Must(`new Promise(drawn => setTimeout(drawn)).then(() => document.querySelector('form button').click())`, nil)
}

func TestWebPageShowsLastRunsAndFitsLongNames(t *testing.T) {
	b := browser.Start(t)
	c := prepare(t, nodes.Config{Count: 1, Permissions: true})
	all := c.addPrincipal("all", "--acquire", "", "--read", "", "--write", "", "--watch", "")
	auditor := c.addPrincipal("auditor", "--read", "orders/once/archive")
	c.StartAll()
	fp, err := client.New(c.URLs(), client.WithBearerToken(all))
	if err != nil {
		t.Fatal(err)
	}
	defer fp.Close()
	failed, long := errors.New("failed"), strings.Repeat("x", 120)
	run := func(once client.Once, holder string, work func() error) {
		_, _, err := fp.DoOnce(t.Context(), "orders", once, func(context.Context, *client.Lease, client.OnceRun) error { return work() },
			client.Holder(holder), client.TTL(50*time.Minute+50*time.Second), client.Metadata(map[string]string{holder: "pod"}))
		if err != nil && !errors.Is(err, failed) {
			t.Fatal(err)
		}
	}
	p := b.Open(c.Nodes[0].URL(), 1280, 1000)
	openAs := func(token string) {
		signIn(p, token)
		p.Must(`location.hash = '#/leases/orders'`, nil)
	}
	shows := func(pattern string) {
		t.Helper()
		p.Await("the runs match "+pattern, `/`+pattern+`/s.test([...document.querySelectorAll('.run')].map(e => e.innerText).join())`)
	}
	fits := func() error {
		shows("^orders.running")
		for _, width := range []int{360, 1280} {
			p.Resize(width, 1000)
			var outside []string
			p.Must(overflowing, &outside)
			if len(outside) > 0 {
				t.Errorf("at %d px, these don't fit: %q", width, outside)
			}
		}
		keepPicture(t, p, "runs.png")
		return nil
	}

	run(client.Once{Name: "archive", For: "monday"}, "a", func() error { return nil })
	run(client.Once{Name: "archive", For: "<b>März</b>"}, "b", func() error { return failed })
	openAs(all)
	run(client.Once{For: long}, long, fits)
	shows(`^orders.succeeded.*archive.failed.*<b>März<.b>.*Last success.*\d:\d`)
	run(client.Once{Per: time.Hour}, "nonroot@nightly-report-production-29970900-x7k2p/1", fits)

	p.Must(`document.querySelector('.me button').click()`, nil)
	openAs(auditor)
	shows("^archive.running or failed")
}
