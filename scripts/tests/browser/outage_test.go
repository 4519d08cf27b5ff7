package browser_test

import (
	"fmt"
	"maps"
	"math"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/relay"
	"fencepost/scripts/tests/browser"
)

func TestThePageOfACutOffNodeAsksAnother(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := prepare(t, nodes.Config{Permissions: true})
	ops := c.addPrincipal("ops", "--read", "")
	// The nodes reach each other through relays for Raft, and through proxies for the API.
	var cutOff atomic.Pointer[nodes.Node]
	dropCutOff := func(_ http.ResponseWriter, r *http.Request) bool {
		if n := cutOff.Load(); n != nil && (r.Header.Get(wire.HeaderForwarded) == n.Name || r.Header.Get(wire.HeaderRelay) == n.Name) {
			panic(http.ErrAbortHandler)
		}
		return false
	}
	relays, urls := map[*nodes.Node]*relay.Relay{}, map[*nodes.Node]string{}
	for _, n := range c.Nodes {
		raft, err := relay.New("127.0.0.1:0", n.Raft)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { raft.Close() })
		relays[n], urls[n] = raft, c.front(n, dropCutOff)
		n.Flags = append(n.Flags, "--advertise-raft", raft.Addr(), "--advertise-http", strings.TrimPrefix(urls[n], "http://"))
	}
	for _, n := range c.Nodes {
		n.SetPeers(slices.Collect(maps.Values(urls)))
	}
	c.StartAll()
	home := c.Follower()
	relays[home].Close()
	cutOff.Store(home)
	poll.Eventually(t, home.Name+" has lost its leader", func() bool { return home.Do("GET", "/readyz", "").Status == http.StatusServiceUnavailable })
	c.API.Put("db/once", c.hold("db", "batch-1", ""), failedRun)

	p := openAs(b, urls[home], "#/leases/db", ops)
	p.Must(`new MutationObserver(() => { window.lied ||= /Nobody holds|No lease is/.test(document.body.innerText) }).observe(document.body, { subtree: true, childList: true, characterData: true })`, nil)
	says(p, "body", home.Name+` is not ready.*batch-1.*batch-1`, `out of date`)
	p.Await("the lease was never called free", `!window.lied`)
	visit(p, "#/jobs")
	says(p, ".list", `db\s+failed`, `out of date`)

	// At an address that is no member's, the page can't ask another node.
	p.Close()
	p = openAs(b, home.URL(), "#/nodes", ops)
	says(p, "body", `No leader is known to this node.*the others may have one`, `There is no leader|follows`)
}

func TestWithoutAMajorityTheLastStateIsMarkedAsOutOfDate(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := start(t, nodes.Config{})
	c.API.Put("db/once", c.hold("db", "batch-1", ""), failedRun)
	c.API.Release("ended", c.hold("ended", "batch-2", ""))
	c.refuse("db/once", 1)
	home, majority := c.Leader(), c.Followers()
	p := openPage(b, home, "#/jobs")
	says(p, ".list", `db\s+failed`)

	c.Kill(majority...)
	says(p, ".list", `out of date.*db\s+failed`)
	// A page that is opened during the outage gets stale reads.
	p = b.Open(home.URL()+"/ui/", 1280, 860)
	for _, view := range []struct{ place, selector, want string }{
		{"leases", ".list", `db\s+batch-1\s+\d+\s+time unknown.*ended\s+was free`},
		{"leases/ended", ".detail", `had no holder.*batch-2`},
		{"keys/none", ".list", `db/once`},
		{"refusals", ".list", `db/once`},
		{"jobs/none", ".list", `db.*failed`},
		{"leases/db", ".detail", `batch-1\s+time unknown`},
	} {
		visit(p, "#/"+view.place)
		says(p, view.selector, `out of date.*`+view.want)
		says(p, "main", `.`, `Loading|Nobody|None|no value|not in the list`)
	}
	for _, barrier := range p.Barriers() {
		t.Error(barrier)
	}
	keepPicture(t, p, "outdated.png")

	c.StartAll()
	says(p, "body", `batch-1.*Nobody waits`, `out of date`)
}

// skipTenMinutes moves the page's clock, and waits until the page has been drawn.
func skipTenMinutes(p *browser.Page) {
	p.Must(`new Promise(drawn => { const now = performance.now.bind(performance); performance.now = () => now() + 600_000; setTimeout(drawn, 700) })`, nil)
}

// The cluster clock stands still during an outage. The test moves the page's clock, as if that had been long.
func TestAfterAnOutageTheTimeLeftIsTheClusters(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := start(t, nodes.Config{})
	c.hold("db", "batch-1", "")
	home, majority := c.Leader(), c.Followers()
	p := openPage(b, home, "#/leases/db")
	showsTheTimeLeft := func() {
		t.Helper()
		poll.Succeeds(t, func() error {
			var shown []float64
			p.Must(`[...document.querySelectorAll('.left .number')].map(e => 60 * (e.innerText.match(/(\d+)\smin/)?.[1] ?? 0) + Number(e.innerText.match(/(\d+)\ss/)?.[1] ?? 0))`, &shown)
			want := float64(c.API.Do("GET", "/v1/leases/db", "").Number("expires_in_ms")) / 1000
			if len(shown) != 2 || math.Abs(shown[0]-want) > 5 || math.Abs(shown[1]-want) > 5 {
				return fmt.Errorf("the list and the lease show %v seconds, want %v", shown, want)
			}
			return nil
		})
	}
	showsTheTimeLeft()

	c.Kill(majority...)
	says(p, "body", `No leader`)
	skipTenMinutes(p)
	c.StartAll()
	p.Await("the page is live", isLive)
	showsTheTimeLeft()

	// The clock can also stand still without an election, and with the watch open.
	skipTenMinutes(p)
	showsTheTimeLeft()
}

// The page closes its watch to list again, as it does after an election. Here the cause is a jump of its clock.
func TestThePageIsNotLiveWhileItListsAgain(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1})
	c.hold("other", "batch-1", "")
	c.API.Release("db", c.hold("db", "batch-1", ""))
	var slow, waits atomic.Bool
	base := c.front(c.Nodes[0], func(_ http.ResponseWriter, r *http.Request) bool {
		if r.URL.Path != "/v1/leases" || !slow.Load() {
			return false
		}
		waits.Store(true)
		<-r.Context().Done()
		return true
	})
	p := b.Open(base+"/ui/#/leases/db", 1280, 860)
	says(p, "body", `Live.*Nobody holds it`)

	slow.Store(true)
	poll.Eventually(t, "the page lists again", func() bool {
		skipTenMinutes(p)
		return waits.Load()
	})
	var text string
	p.Must(`new Promise(drawn => setTimeout(drawn, 700)).then(() => document.body.innerText)`, &text)
	if strings.Contains(text, "Live") || !strings.Contains(text, "was free") {
		t.Errorf("without a watch, the page says:\n%s", text)
	}
}

func TestThePageNoticesNodesThatDoNotAnswer(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := start(t, nodes.Config{})
	home := c.Follower()
	p := openPage(b, home, "#/leases")
	// The watch's timeout for silence never fires, so the page has to notice sooner, however slow the machine is.
	p.Must(`{ const real = setTimeout; window.setTimeout = (f, ms, ...more) => (ms > 8000 ? 0 : real(f, ms, ...more)) }`, nil)
	c.hold("before", "batch-1", "")
	says(p, ".list", `before`)

	c.Pause(home)
	says(p, "body", home.Name+` does not answer. You see what`)
	c.Kill(home)
	c.hold("after", "batch-2", "")
	says(p, ".list", `after`, `out of date`)
}

func TestWithoutAnyNodeNoneIsShownAsHealthy(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := start(t, nodes.Config{})
	c.hold("db", "batch-1", "")
	p := openPage(b, c.Nodes[0], "#/nodes/n2")
	says(p, ".list", `would survive`)

	c.Kill(c.Nodes...)
	says(p, "body", `No node answers`, `would survive|leads|follows|Live`)
	p.Await("nothing is green", `!document.querySelector('.good, .leader')`)
	keepPicture(t, p, "dead.png")

	// A node that has restarted alone knows less than the page.
	c.Launch(c.Nodes[0])
	says(p, "body", `n1 says`, `No node answers`)
	visit(p, "#/leases")
	says(p, ".list", `out of date.*batch-1`)
	visit(p, "#/nodes")
	c.StartAll()
	says(p, "body", `Live.*would survive`, `out of date`)
}
