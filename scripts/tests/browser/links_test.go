package browser_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/tests/browser"
)

func TestLinksWorkUnderEveryPrefix(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := prepare(t, nodes.Config{Count: 1, Permissions: true})
	read := []string{"--read", "billing", "--read", "payroll", "--read", "salary/"}
	reader := c.addPrincipal("reader", read...)
	watcher := c.addPrincipal("watcher", append(read, "--watch", "")...)
	c.StartAll()
	c.hold("payroll", "hr-batch", `,"slots":2`)
	c.hold("payroll", "audit", `,"slots":2`)
	c.API.Put("salary/2026", c.hold("payroll-run", "hr-batch", ""), "secret", "Content-Type", "text/csv")
	c.refuse("salary/2026", 1)
	refused := c.API.Do("GET", "/v1/refusals", "").List("refusals")[0]["index"]
	var fetched atomic.Int32
	base := c.front(c.Nodes[0], func(_ http.ResponseWriter, r *http.Request) bool {
		if strings.HasPrefix(r.URL.Path, "/v1/kv/") || r.URL.Query().Has("values") && strings.HasPrefix(r.URL.Query().Get("prefix"), "salary") {
			fetched.Add(1)
		}
		return false
	})

	for _, viewer := range []string{reader, watcher} {
		p := openAs(b, base, "#/leases/payroll", viewer)
		says(p, ".detail", `hr-batch.*Release.*audit.*Release.*Nobody waits`, `Nobody holds`)
		says(p, ".list", `payroll\s+hr-batch and 1 other`)
		visit(p, fmt.Sprintf("#/refusals/%v%%2Fsalary%%2F2026", refused))
		says(p, ".detail", `wanted to write salary/2026`)
		visit(p, "#/keys/salary%2F2026")
		says(p, ".detail", `payroll.*text/csv.*Show the value.*Token 1`)

		// The open key stays when the list is of another prefix.
		p.Must(`{ const s = document.querySelector('select'); s.value = 'billing'; s.dispatchEvent(new Event('change')) }`, nil)
		says(p, ".list", `No key under billing\* has a value`)
		if n := fetched.Swap(0); n > 0 {
			t.Errorf("the value was fetched %d times before the click", n)
		}
		press(p, ".detail", "Show the value")
		says(p, ".detail pre", `^secret$`)
		fetched.Store(0)
		visit(p, "#/keys/salary%2F20")
		says(p, ".detail", `This key has no value`)
		visit(p, "#/leases/payroll-2")
		says(p, ".detail", `Nobody holds it`)
		visit(p, "#/leases/payroll-2%2F..%2Fpayroll")
		says(p, ".detail", `Could not read this lease`, `hr-batch`)
		p.Close()
	}
}

// The proxy answers the lists with 20,000 made-up names, which is quicker than to create them.
func TestLinksWorkBeyondTheListedNames(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1})
	token := c.hold("z", "first", "")
	index := c.API.Put("z/key", token, "x", "Content-Type", "text/csv").Header.Get(wire.HeaderIndex)
	leases, keys := wire.Leases{Next: "a19999"}, wire.Keys{Next: "a19999"}
	for i := range 20_000 {
		name := fmt.Sprintf("a%05d", i)
		leases.Leases = append(leases.Leases, wire.Lease{Name: name, Holders: []wire.Holder{}})
		keys.Keys = append(keys.Keys, wire.Key{Key: name})
	}
	base := c.front(c.Nodes[0], func(w http.ResponseWriter, r *http.Request) bool {
		page, isList := map[string]any{"/v1/leases": leases, "/v1/kv": keys}[r.URL.Path]
		if !isList || r.URL.Query().Get("prefix") != "" {
			return false
		}
		w.Header().Set(wire.HeaderIndex, index)
		_ = json.NewEncoder(w).Encode(page) // the page may have left
		return true
	})

	p := b.Open(base+"/ui/#/leases/z", 1280, 860)
	p.Await("the page is live", isLive)
	says(p, ".holder", `first`)
	says(p, ".list", `It lists the first 20,000`)
	c.API.Release("z", token)
	c.hold("z", "second", "")
	says(p, ".holder", `second.*at the last look`)
	search(p, "leases", "z")
	says(p, "tbody", `^z\s+second.*at the last look`)
	visit(p, "#/keys/z%2Fkey")
	says(p, ".detail", `text/csv.*Show the value`)
}

func TestWhatStillLoadsIsNotCalledAbsent(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1})
	c.API.Put("db/once", c.hold("db", "batch-1", ""), failedRun)
	answer := make(chan struct{})
	base := c.front(c.Nodes[0], func(_ http.ResponseWriter, r *http.Request) bool {
		if strings.HasPrefix(r.URL.Path, "/v1/") && r.URL.Path != "/v1/whoami" {
			select {
			case <-answer:
			case <-r.Context().Done():
			}
		}
		return false
	})

	p := b.Open(base+"/ui/#/leases/db", 1280, 860)
	for _, place := range []string{"#/leases/db", "#/keys/db%2Fonce", "#/jobs/db%2Fonce", "#/refusals/9%2Fdb", "#/nodes/n1"} {
		visit(p, place)
		p.Await("it shows "+place, fmt.Sprintf(`%q.startsWith(document.querySelector('nav [aria-current]').hash)`, place))
		says(p, "main", `Loading|Could not read`, `Nobody|No |None|Nothing|no value|not in|not among|may not|All 0`)
	}
	close(answer)
	visit(p, "#/leases/db")
	says(p, ".holder", `batch-1`)
}

func TestWhatMayNotBeReadIsNotCalledAbsent(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := prepare(t, nodes.Config{Count: 1, Permissions: true})
	reader := c.addPrincipal("reader", "--read", "billing", "--read", "tf/net/")
	watcher := c.addPrincipal("watcher", "--watch", "pay")
	c.StartAll()
	token := c.hold("payroll", "hr-batch", "")
	c.API.Put("payroll/once", token, failedRun)
	c.API.Put("tf/net/0", token, "a part of the state tf/net")
	c.refuse("payroll/once", 1)

	p := openAs(b, c.Nodes[0].URL(), "#/keys/payroll%2Fonce", reader)
	p.Await("the page has loaded", isPolling)
	for _, place := range []string{"keys/payroll%2Fonce", "keys/tf%2Fnet%2F0", "leases/payroll", "jobs/payroll%2Fonce"} {
		visit(p, "#/"+place)
		says(p, ".detail", strings.NewReplacer("keys/", "Key.*", "leases/", "Lease.*", "jobs/", "Job.*", "%2F", "/").Replace(place)+`.*You may not read`, `Nobody|None|Nothing|no value|not in`)
	}

	p = openAs(b, c.Nodes[0].URL(), "#/refusals", watcher)
	says(p, ".list", `payroll/once`)
	visit(p, "#/leases/payroll")
	says(p, ".list", `You may not read`)
	says(p, ".detail", `You may not read this lease.*History.*hr-batch`, `Nobody`)
}

func TestUnknownAddressesShowTheLeases(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1})
	says(b.Open(c.Nodes[0].URL()+"/ui/#/constructor", 1280, 860), ".list", `No lease is held`)
}

// Firefox ESR 115, and Safari before 17.4, have all else that the page uses.
func TestThePageNeedsNoAbortSignalAny(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1, Permissions: true})
	c.API.Put("report", c.hold("db", "batch-1", ""), "done")
	p := b.Open(c.Nodes[0].URL()+"/ui/#/keys/report", 1280, 860)
	p.Must(`delete AbortSignal.any`, nil)
	signIn(p, c.Token)
	press(p, ".detail", "Show the value")
	says(p, "body", `Live.*done`)
}

func TestWebPageOverTLS(t *testing.T) {
	t.Parallel()
	b := browser.Start(t, chromedp.Flag("ignore-certificate-errors", true)) // of the test's own CA
	c := start(t, nodes.Config{TLS: true, Permissions: true})
	c.hold("db", "batch-1", "")
	home := c.Follower()
	p := openAs(b, home.URL(), "#/leases/db", c.Token)
	p.Await("the page is live over TLS", isLive+` && location.protocol === 'https:'`)
	press(p, ".holder", "Release")
	press(p, "dialog[open]", "Release")
	says(p, ".detail", `Nobody holds it`)

	c.Kill(home)
	c.hold("db", "batch-2", "")
	says(p, ".holder", `batch-2`)
}
