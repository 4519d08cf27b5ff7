package browser_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"fencepost/client"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/tests/browser"
)

func TestWebPageListsJobs(t *testing.T) {
	b := browser.Start(t, chromedp.Env("TZ=Europe/Berlin"))
	c := prepare(t, nodes.Config{Count: 1, Permissions: true})
	all := c.addPrincipal("all", "--acquire", "", "--read", "", "--write", "")
	team := c.addPrincipal("team", "--read", "billing/", "--read", "shop/", "--read", "audit/once", "--acquire", "shop/")
	c.StartAll()
	fp, err := client.New(c.URLs(), client.WithBearerToken(all))
	if err != nil {
		t.Fatal(err)
	}
	defer fp.Close()
	failed := errors.New("failed")
	run := func(lease string, once client.Once, result error, meanwhile func()) {
		_, _, err := fp.DoOnce(t.Context(), lease, once, func(ctx context.Context, l *client.Lease, _ client.OnceRun) error {
			_, err := fp.Put(ctx, lease+"/once/note", []byte("no record"), l.Guard(client.Held))
			meanwhile()
			return errors.Join(err, result)
		}, client.Holder("root@<b>web2</b>/4711"), client.TTL(time.Hour))
		if !errors.Is(err, result) {
			t.Fatal(err)
		}
	}
	daily, nothing := client.Once{Per: 24 * time.Hour}, func() {}
	newYear := client.Once{Per: 24 * time.Hour, Now: func() time.Time { return time.Date(2025, 12, 31, 23, 30, 0, 0, time.UTC) }}
	run("billing/invoices", daily, nil, nothing)
	run("billing/invoices", client.Once{For: "may", Name: "mail", AtMostOnce: true}, nil, nothing)
	run("shop/report", newYear, nil, nothing)
	run("shop/report", daily, failed, nothing)
	run("audit", daily, failed, nothing)
	run("secret", daily, failed, nothing)

	p := b.Open(c.Nodes[0].URL(), 1280, 600)
	signIn(p, team)
	shows := func(pattern string) {
		t.Helper()
		p.Must(`location.hash = '#/jobs'`, nil)
		p.Await("the jobs match "+pattern, `/`+pattern+`/s.test(document.querySelector('.jobs tbody')?.innerText)`)
	}
	run("shop/sync", daily, nil, func() {
		shows(`^shop.report\s+failed.*<b>web2.*(1 Jan|Jan 1) 00:30.*audit\s+running or failed.*shop.sync\s+running\s+root.*mail.\s+started.*invoices\s+succeeded`)
		p.Await("nothing else is listed", `document.querySelectorAll('.jobs a.row').length === 5`)
		keepPicture(t, p, "jobs.png")
		p.Resize(360, 800)
		var outside []string
		p.Must(overflowing, &outside)
		if len(outside) > 0 {
			t.Errorf("on a phone, these don't fit: %q", outside)
		}
		keepPicture(t, p, "jobs-narrow.png")

		p.Must(`document.querySelectorAll('.jobs a.row')[2].click()`, nil)
		p.Await("the lease has its holder", `document.querySelector('.holder button')`)
		p.Must(`document.querySelector('.holder button').click()`, nil)
		p.Await("the dialog warns", `document.querySelector('dialog[open]')?.innerText.includes('newer token')`)
		keepPicture(t, p, "release.png")
		p.Resize(1280, 600)
		shows(`shop.sync\s+running`)
	})
	shows(`shop.sync\s+succeeded`)

	c.Kill(c.Nodes...)
	p.Await("the list says that it is cut short", `document.querySelector('.jobs [role=alert]')`)
}
