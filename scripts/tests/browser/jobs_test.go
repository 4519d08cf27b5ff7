package browser_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"fencepost/client"
	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testtools"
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
		p.Await("the job is open", `document.querySelector('.detail .run')`)
		p.Must(`document.querySelector('.detail a[href^="#/leases"]').click()`, nil)
		p.Await("the lease has its holder", `document.querySelector('.holder button')`)
		p.Must(`document.querySelector('.holder button').click()`, nil)
		p.Await("the dialog warns", `document.querySelector('dialog[open]')?.innerText.includes('newer token')`)
		keepPicture(t, p, "release.png")
		p.Resize(1280, 600)
		shows(`shop.sync\s+running`)
	})
	shows(`shop.sync\s+succeeded`)

	c.Kill(c.Nodes...)
	p.Await("the list says that it is out of date", `document.querySelector('.jobs [role=alert]')`)
}

func TestWebPageSaysWhyAJobFailed(t *testing.T) {
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1})
	env := append(os.Environ(), "FENCEPOST_ENDPOINTS="+c.Endpoints())
	lock := func(lease string, command ...string) *cli.Lock {
		flags := []string{lease, "--once-per=24h", "--once-zone=Asia/Kathmandu", "--ttl=10m", "--timeout=2m", "--"}
		return cli.StartLock(t, testtools.PatientProgram(t), env, append(flags, command...)...)
	}
	lock("a", "/no/such/job").WantExit(127)
	crashed := lock("b", "sh", "-c", "echo $FENCEPOST_PERIOD; kill -KILL $$")
	crashed.WantExit(137)
	lock("d", "sh", "-c", "echo began; exec sleep 600").Lines(1)
	c.API.Put("c/once", c.API.Acquire("c", time.Hour), `{"runs":[{"value":"v","started":"2026-01-05T03:00:00Z","state":"trying","not_started":"<b>x</b>"}]}`)

	p := b.Open(c.Nodes[0].URL()+"/#/jobs", 1280, 800)
	shows := func(selector, pattern string) {
		t.Helper()
		p.Await(selector+" matches "+pattern, fmt.Sprintf(`new RegExp(%q, 's').test(document.querySelector(%q)?.innerText)`, pattern, selector))
		for _, barrier := range p.Barriers() {
			t.Error(barrier)
		}
		var outside []string
		p.Must(overflowing, &outside)
		if len(outside) > 0 {
			t.Errorf("these don't fit: %q", outside)
		}
	}
	for _, width := range []int{1280, 320} {
		p.Resize(width, 800)
		p.Must(`location.hash = '#/jobs'`, nil)
		shows(".jobs tbody", `^a\s.*can't start: not found.*\nb\s.*killed by signal 9.*\nc\s.*<b>x</b>.*\nd\s.*so far`)
		p.Must(`document.querySelectorAll('.jobs a.row')[1].click()`, nil)
		shows(".detail", `failed.*killed by signal 9.*still lasts.*is over.*--once-for `+regexp.QuoteMeta(crashed.Lines(1)[0]))
		shows("nav [aria-current]", `^Jobs$`)
		p.Must(`document.querySelector('.detail a[href^="#/leases"]').click()`, nil)
		shows(".run", `^b.failed.*killed by signal 9`)
	}
	for _, l := range b.Logs() {
		t.Errorf("the browser complains: %s", l)
	}
}

func TestWebPageShowsLateJobs(t *testing.T) {
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1})
	env := append(os.Environ(), "FENCEPOST_ENDPOINTS="+c.Endpoints())
	lock := func(lease, period, script string) *cli.Lock {
		return cli.StartLock(t, testtools.PatientProgram(t), env, lease, "--once-per="+period, "--ttl=10m", "--timeout=2m", "--", "sh", "-c", script)
	}
	for _, lease := range []string{"failing", "hanging"} {
		token := c.API.Acquire(lease, time.Hour)
		c.API.Put(lease+"/once", token, `{"runs":[{"period":"2025-01-06T00:00:00Z","started":"2025-01-06T03:00:00Z","state":"done","late_at":"2025-01-08T00:00:00Z"}]}`)
		c.API.Release(lease, token)
	}
	lock("failing", "24h", "false").WantExit(1)
	lock("hanging", "24h", "echo began; exec sleep 600").Lines(1)
	lock("busy", "24h", "echo began; exec sleep 600").Lines(1)
	lock("fine", "8760h", "true").WantExit(0)
	p := b.Open(c.Nodes[0].URL()+"/#/jobs", 1280, 800)
	lock("stopped", "1s", "true").WantExit(0) // it becomes late while its record stays the same

	const rows = `[...document.querySelectorAll('.jobs tbody tr')].map(tr =>
		[tr.querySelector('a').innerText, tr.querySelector('.state').className, tr.cells[1].innerText.replace(/\s+/g, ' ').replace(/ \d.*/, ' N')].join()).join('; ')`
	const want = "failing,state bad,failed late by N; hanging,state warn,running late by N; stopped,state warn,succeeded late by N; busy,state ,running; fine,state good,succeeded"
	for _, width := range []int{1280, 320} {
		p.Resize(width, 800)
		p.Must(`location.hash = '#/jobs'`, nil)
		p.Await("the rows are "+want, fmt.Sprintf("%s === %q", rows, want))
		var outside []string
		p.Must(overflowing, &outside)
		if problems := append(p.Barriers(), outside...); len(problems) > 0 {
			t.Errorf("at %d px: %q", width, problems)
		}
		p.Must(`location.hash = '#/leases/stopped'`, nil)
		p.Await("the lease says so, too", `/succeeded.*late by.*Late since/s.test(document.querySelector('.run')?.innerText)`)
	}
}
