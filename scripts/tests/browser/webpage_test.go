package browser_test

import (
	"flag"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testca"
	"fencepost/scripts/tests/browser"
)

var pictures = flag.String("pictures", "", "write the tests' pictures of the web page into this directory")

// work makes a cluster look as if people used it: jobs that run, one that was too late, and a queue.
// What happens to that one is apart by this much, which is easier to see in a picture.
func (c *cluster) work(apart time.Duration) {
	c.t.Helper()
	acquire := func(name, holder string, ttl time.Duration, more string) uint64 {
		a := c.API.Do("POST", "/v1/leases/"+name+"/acquire", fmt.Sprintf(`{"holder":%q,"ttl_ms":%d%s}`, holder, ttl.Milliseconds(), more))
		if a.Status != 200 {
			c.t.Fatalf("acquire %s: %s", name, a)
		}
		return a.Number("token")
	}
	hold := func(name, holder string, ttl time.Duration, keys ...string) {
		token := acquire(name, holder, ttl, `,"metadata":{"host":"`+holder+`.eu-west"}`)
		for _, key := range keys {
			c.API.Put(key, token, "done by "+holder, "Content-Type", "text/plain")
		}
	}
	const report = "nightly-report"
	first := acquire(report, "batch-1", 3*time.Second, "")
	c.API.Put("reports/today", first, "by batch-1")
	hold("billing/invoices", "worker-7", 5*time.Minute, "billing/last-run", "billing/next-number")
	hold("certificates", "ops-2", 40*time.Minute, "certificates/renewed")
	hold("db-migration", "deploy-114", 15*time.Minute, "db/schema-version")
	hold("search/reindex", "worker-3", 50*time.Second, "search/position")
	hold("payroll", "hr-batch", 2*time.Hour, "salary/2026")
	hold("standby/orders", "orders-a", 30*time.Second)
	hold("thumbnails", "worker-12", 45*time.Second)
	hold("warehouse/sync", "worker-5", 70*time.Second, "warehouse/cursor")
	hold("sessions/cleanup", "worker-1", 25*time.Second)
	c.API.Release("mail-digest", acquire("mail-digest", "worker-2", time.Minute, ""))
	second := acquire(report, "batch-2", 4*time.Second, `,"wait_ms":60000`)
	c.API.Put("reports/today", second, "by batch-2")
	time.Sleep(apart)
	c.API.Put("reports/today", first, "too late, by batch-1")
	third := acquire(report, "batch-3", 2*time.Minute, `,"wait_ms":60000,"metadata":{"host":"batch-3.eu-west"}`)
	c.API.Put("reports/today", third, "by batch-3")
	time.Sleep(2 * apart)
	c.API.Put("reports/today", second, "too late, by batch-2")
	for i, waiter := range []string{"batch-1", "batch-2", "ops-1"} {
		go http.Post(c.Nodes[0].URL()+"/v1/leases/"+report+"/acquire", "application/json", strings.NewReader(fmt.Sprintf(`{"holder":%q,"wait_ms":300000}`, waiter)))
		poll.Eventually(c.t, waiter+" waits", func() bool { return c.API.Do("GET", "/v1/leases/"+report, "").Number("queue_length") > uint64(i) })
	}
}

// openPage opens the web page of a node at a place, and waits until it shows what happens.
func openPage(b *browser.Browser, n *nodes.Node, place string) *browser.Page {
	p := b.Open(n.URL()+"/ui/"+place, 1280, 860)
	p.Await("the page is live", isLive)
	return p
}

const (
	isLive = `document.querySelector('[role=status]')?.innerText.startsWith('Live')`
	// row(name) is what the list says of an item.
	row = `(name => [...document.querySelectorAll('tbody tr')].find(r => r.querySelector('a').innerText === name)?.innerText)`
)

// The page shows what happens as it happens, also when the leader is killed that it came from.
func TestWebPageFollowsTheCluster(t *testing.T) {
	b := browser.Start(t)
	c := start(t, nodes.Config{})
	leader := c.Leader()
	p := openPage(b, leader, "")
	p.Must(`window.sameFromStartToEnd = true`, nil)

	p.Must(`location.hash = '#/nodes'`, nil)
	p.Await("a healthy cluster says so", `document.body.innerText.includes('would survive the loss of 1')`)
	p.Must(`location.hash = '#/leases'`, nil)

	first := c.API.Acquire("nightly-report", 59*time.Second)
	p.Await("the lease appears", row+`('nightly-report')?.includes('test')`)
	p.Await("it counts down", row+`('nightly-report')?.match(/(\d+)\u00a0s/)?.[1] < 58`)
	c.API.Release("nightly-report", first)
	p.Await("it is free", row+`('nightly-report')?.includes('free')`)
	second := c.API.Acquire("nightly-report", 10*time.Minute)
	p.Await("somebody else has it", fmt.Sprintf(row+`('nightly-report')?.includes(%d)`, second))

	if a := c.API.Put("reports/today", first, "too late"); a.Status != 412 {
		t.Fatalf("a late write: %s", a)
	}
	p.Await("there is a new refusal", `document.querySelector('nav a[href="#/refusals"]').innerText.includes(1)`)
	p.Must(`location.hash = '#/leases/nightly-report'`, nil)
	p.Await("the history marks it", `document.querySelector('.history .refused')?.innerText.includes('reports/today')`)

	// Browsers open no more than six connections to a node, so a tab that nobody looks at has no stream.
	hide := func(hidden bool) {
		p.Must(fmt.Sprintf(`Object.defineProperty(document, 'hidden', {value: %t, configurable: true}); document.dispatchEvent(new Event('visibilitychange'))`, hidden), nil)
	}
	watchers := func(n string) func() bool {
		return func() bool {
			metrics, _ := leader.Get(t.Context(), "/metrics") // tried again on an error
			return strings.Contains(string(metrics), "\nfencepost_watchers "+n+"\n")
		}
	}
	poll.Eventually(t, "there is one stream", watchers("1"))
	hide(true)
	poll.Eventually(t, "a hidden page has no stream", watchers("0"))
	c.API.Acquire("while-hidden", 10*time.Minute)
	hide(false)
	p.Await("it catches up", row+`('while-hidden')`)

	c.Kill(leader)
	p.Await("the page goes on with another node", isLive+` && document.body.innerText.includes('does not answer')`)
	third := c.API.Acquire("after-the-leader", 10*time.Minute)
	p.Must(`location.hash = '#/leases'`, nil)
	p.Await("news still arrives", fmt.Sprintf(row+`('after-the-leader')?.includes(%d)`, third))
	p.Await("the dead node is seen", `document.querySelector('nav a[href="#/nodes"]').innerText.includes('2 of 3')`)

	c.Restart(leader)
	p.Await("it returns to its own node", isLive+` && !document.body.innerText.includes('does not answer')`)
	p.Await("it has never been reloaded", `window.sameFromStartToEnd`)
}

// Operators release, cancel and transfer, each after a confirmation.
func TestWebPageChangesThings(t *testing.T) {
	b := browser.Start(t)
	c := start(t, nodes.Config{})
	c.API.Acquire("payroll", 10*time.Minute)
	waits := make(chan nodes.Reply, 1)
	go func() {
		waits <- c.API.Do("POST", "/v1/leases/payroll/acquire", `{"holder":"impatient","wait_ms":300000}`)
	}()
	p := openPage(b, c.Nodes[0], "#/leases/payroll")
	press := func(label string) {
		t.Helper()
		button := fmt.Sprintf(`[...document.querySelectorAll('dialog[open] button, .detail button:enabled')].findLast(b => b.innerText === %q)`, label)
		p.Await("there is a button "+label, button)
		p.Must(button+`.click()`, nil)
	}
	confirm := func(label string) {
		t.Helper()
		press(label)
		p.Await("it asks", `document.querySelector('dialog[open]')`)
		press(label)
		p.Await("it is done", `!document.querySelector('dialog')`)
	}
	confirm("Cancel")
	if a := <-waits; a.Text("code") != "lease_held" {
		t.Errorf("the waiter was told %s", a)
	}
	press("Release")
	press("Keep it")
	p.Await("it asks no longer", `!document.querySelector('dialog')`)
	if a := c.API.Do("GET", "/v1/leases/payroll", ""); a.Body["held"] != true {
		t.Errorf("released without a confirmation: %s", a)
	}
	confirm("Release")
	p.Await("the lease is free", row+`('payroll')?.includes('free')`)

	next := c.Followers()[0]
	p.Must(fmt.Sprintf(`location.hash = '#/nodes/%s'`, next.Name), nil)
	confirm("Make it the leader")
	p.Await("it leads", fmt.Sprintf(row+`(%q)?.includes('leads')`, next.Name))
}

// With permissions, the page asks for a token, shows what that may see, and offers nothing else.
func TestWebPageKnowsPermissions(t *testing.T) {
	b := browser.Start(t)
	c := prepare(t, nodes.Config{Permissions: true})
	payroll := c.addPrincipal("payroll", "--acquire", "payroll", "--read", "payroll", "--watch", "payroll")
	all := c.addPrincipal("all", "--acquire", "", "--read", "", "--watch", "")
	reader := c.addPrincipal("reader", "--read", "secret")
	c.StartAll()
	for _, l := range []struct{ name, token string }{{"payroll", payroll}, {"payroll-of-others", all}, {"secret", all}} {
		c.API.Do("POST", "/v1/leases/"+l.name+"/acquire", `{"holder":"test","ttl_ms":600000}`, "Authorization", "Bearer "+l.token)
	}
	p := b.Open(c.Nodes[0].URL(), 1280, 800)
	enter := func(token string) {
		p.Await("it asks who is there", `document.querySelector('input[type=password]')`)
		p.Must(fmt.Sprintf(`{ const i = document.querySelector('input[type=password]'); i.value = %q; i.dispatchEvent(new Event('input', {bubbles: true})) }`, token), nil)
		p.Must(`new Promise(drawn => setTimeout(drawn)).then(() => document.querySelector('form button').click())`, nil)
	}
	for _, barrier := range p.Barriers() {
		t.Error(barrier)
	}
	enter("wrong")
	p.Await("it says that this is wrong", `document.querySelector('[role=alert]')?.innerText.includes('not valid')`)
	enter(payroll)
	p.Await("it shows what payroll may see", isLive+` && `+row+`('payroll') && `+row+`('payroll-of-others')`)
	p.Await("it says who is there", `document.querySelector('.me summary').innerText === 'payroll'`)
	p.Must(`location.hash = '#/nodes/n2'`, nil)
	p.Await("it offers no transfer", `document.querySelector('.detail button').disabled && document.querySelector('.detail').innerText.match(/Only an admin|leads already/)`)
	for _, hidden := range []string{payroll, "secret"} {
		found := false
		if p.Must(fmt.Sprintf(`location.href.includes(%q) || document.body.innerHTML.includes(%[1]q)`, hidden), &found); found {
			t.Errorf("the page shows %s", hidden)
		}
	}

	p.Must(`document.querySelector('.me button').click()`, nil)
	enter(reader)
	p.Must(`location.hash = '#/leases'`, nil)
	p.Await("who may not watch sees a list", row+`('secret') && document.querySelector('[role=status]').innerText === 'Every 10 s'`)
	p.Must(`document.querySelector('.me button').click()`, nil)
	enter(payroll)
	p.Await("payroll is back", isLive)

	c.Kill(c.Nodes[0])
	p.Await("the token is good for the other nodes", isLive+` && document.body.innerText.includes('does not answer')`)
	p.Must(`location.hash = '#/leases/payroll'`, nil)
	p.Await("nothing is changed from there", `document.querySelector('.detail button')?.disabled`)
}

// Nothing on the page keeps people out who don't see it, or use no mouse.
func TestWebPageIsAccessible(t *testing.T) {
	b := browser.Start(t)
	c := start(t, nodes.Config{})
	c.work(0)
	p := openPage(b, c.Nodes[0], "")
	for _, scheme := range []string{"light", "dark"} {
		p.Prefer("prefers-color-scheme", scheme)
		for _, width := range []int{1280, 320} {
			p.Resize(width, 800)
			for _, place := range []string{"#/leases", "#/leases/nightly-report", "#/keys/reports%2Ftoday", "#/refusals", "#/nodes/n2"} {
				p.Must(fmt.Sprintf(`location.hash = %q`, place), nil)
				p.Await("it is there", `!document.body.innerText.includes('Loading')`)
				for _, barrier := range p.Barriers() {
					t.Errorf("%s, %s, %d px wide: %s", place, scheme, width, barrier)
				}
				if wide := 0; width == 320 {
					if p.Must(`document.documentElement.scrollWidth`, &wide); wide > width {
						t.Errorf("%s is %d px wide on a screen of %d", place, wide, width)
					}
				}
			}
		}
	}
	press := func(key string) {
		p.Must(fmt.Sprintf(`document.activeElement.dispatchEvent(new KeyboardEvent('keydown', {key: %q, bubbles: true}))`, key), nil)
	}
	p.Resize(1280, 800)
	p.Must(`location.hash = '#/leases'`, nil)
	p.Await("there are rows", `document.querySelectorAll('a.row').length > 5`)
	p.Must(`document.querySelector('a.row').focus()`, nil)
	press("ArrowDown")
	p.Await("the next row has the focus", `document.activeElement === document.querySelectorAll('a.row')[1]`)
	p.Must(`document.activeElement.click()`, nil)
	p.Await("what was opened has the focus", `document.activeElement === document.querySelector('.detail h1')`)
	press("Escape")
	p.Await("it is closed, and its row has the focus", `!document.querySelector('.detail') && document.activeElement === document.querySelectorAll('a.row')[1]`)
	for _, l := range b.Logs() {
		t.Errorf("the browser complains: %s", l)
	}
}

// The pictures in the documentation are of a real cluster.
func TestWebPagePictures(t *testing.T) {
	if *pictures == "" {
		t.Skip("makes the documentation's pictures: give a directory with -pictures")
	}
	b := browser.Start(t)
	c := start(t, nodes.Config{})
	c.work(time.Second)
	for _, shot := range []struct {
		name, place   string
		width, height int
		scheme        string
	}{
		{"lease", "#/leases/nightly-report", 1280, 840, "light"},
		{"lease-dark", "#/leases/nightly-report", 1280, 840, "dark"},
		{"narrow", "#/leases", 360, 720, "light"},
	} {
		p := b.Open(c.Nodes[0].URL()+"/ui/"+shot.place, shot.width, shot.height)
		p.Prefer("prefers-color-scheme", shot.scheme)
		p.Await("the page is live", `document.querySelector('[role=status]')?.innerText.startsWith('Live')`)
		p.Must(`new Promise(drawn => setTimeout(drawn, 1000))`, nil)
		if err := os.WriteFile(filepath.Join(*pictures, shot.name+".png"), p.Picture(), 0o644); err != nil {
			t.Fatal(err)
		}
		p.Close()
	}
	for _, l := range b.Logs() {
		t.Error(l)
	}
}

func TestWebPageWarnsOfLimitsAndRejectedFiles(t *testing.T) {
	b := browser.Start(t)
	ca, dir := testca.New(t), t.TempDir()
	cert, key := ca.Issue(dir, "<b>n1", time.Now().Add(-time.Hour), time.Now().Add(time.Hour), "127.0.0.1")
	c := start(t, nodes.Config{Count: 1, Flags: []string{"--max-leases", "1", "--raft-tls-cert", cert, "--raft-tls-key", key, "--raft-tls-ca", ca.Write(dir)}})
	p := openPage(b, c.Nodes[0], "#/nodes/n1")
	c.API.Acquire("db", time.Hour)
	p.Await("the limit shows", `['--max-leases is reached', '1 of 1 leases'].every(t => document.body.innerText.includes(t))`)
	if err := os.Rename(key, key+".good"); err != nil {
		t.Fatal(err)
	}
	p.Await("the file shows, as text", `/Rejected file. n1 .*Raft.*<b>n1.key/.test(document.body.innerText)`)
	if err := os.Rename(key+".good", key); err != nil {
		t.Fatal(err)
	}
	p.Await("the warning clears", `!document.body.innerText.includes('Rejected file')`)
}
