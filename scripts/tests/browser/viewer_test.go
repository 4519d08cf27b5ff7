package browser_test

import (
	"fmt"
	"strings"
	"testing"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/tests/browser"
)

func TestWhoMayNotWatchSeesThePresentQueue(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := prepare(t, nodes.Config{Count: 1, Permissions: true})
	ops := c.addPrincipal("ops", "--admin", "--read", "")
	c.StartAll()
	token := c.hold("db", "batch-1", "")
	ticket := c.queue("db", "cancelled")
	p := openAs(b, c.Nodes[0].URL(), "#/leases/db", ops)
	p.Await("the page polls", isPolling)
	says(p, ".queue", `cancelled`)

	c.API.Do("POST", "/v1/leases/db/cancel", fmt.Sprintf(`{"ticket":%d}`, ticket))
	c.queue("db", "newcomer")
	says(p, ".queue", `newcomer`, `cancelled`)

	visit(p, "#/keys/report")
	says(p, ".detail", `no value`)
	c.API.Put("report", token, "x")
	says(p, ".detail", `Show the value`)
}

func TestTheNextViewerSeesNothingOfTheLast(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := prepare(t, nodes.Config{Count: 1, Permissions: true})
	alice := c.addPrincipal("alice", "--read", "", "--watch", "")
	guest := c.addPrincipal("guest", "--acquire", "other")
	c.StartAll()
	token := c.hold("secret", "secret-holder", "")
	c.API.Put("secret/once", token, failedRun)
	c.refuse("secret/once", 1)
	p := openAs(b, c.Nodes[0].URL(), "#/leases", alice)
	says(p, ".list", `secret-holder`)

	c.auth("remove", "alice")
	p.Await("it asks who is there", `document.querySelector('.signin')`)
	p.Must(`new MutationObserver(() => { window.leaked ||= /secret|alice/.test(document.body.innerText) }).observe(document.body, { subtree: true, childList: true, characterData: true })`, nil)
	signIn(p, guest)
	p.Await("the page has loaded", isPolling)
	for _, view := range []string{"Leases", "Keys", "Refusals", "Jobs"} {
		p.Must(fmt.Sprintf(`location.hash = '#/' + %q.toLowerCase()`, view), nil)
		says(p, ".list", `^`+view[:4]+`.*You may not`, `secret`)
	}
	p.Await("nothing of alice was ever shown", `!window.leaked`)
}

func TestThePageFollowsChangedPermissions(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := prepare(t, nodes.Config{Count: 1, Permissions: true})
	alice := c.addPrincipal("alice", "--read", "", "--watch", "", "--acquire", "other")
	c.StartAll()
	p := openAs(b, c.Nodes[0].URL(), "#/leases/db", alice)
	p.Await("the page is live", isLive)

	c.auth("revoke", "alice", "--watch", "")
	p.Await("the page polls", isPolling)
	c.hold("db", "batch-1", "")
	says(p, ".holder", `batch-1`)

	c.auth("revoke", "alice", "--read", "")
	says(p, "main", `You may not read`, `batch-1`)
}

func TestSignInSaysWhatIsWrongWithTheAuthToken(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := prepare(t, nodes.Config{Count: 1, Permissions: true})
	expired := c.addPrincipal("former", "--read", "", "--expires", "1s")
	c.StartAll()
	p := openAs(b, c.Nodes[0].URL(), "", "wrong")
	says(p, ".signin", `auth token is not valid`, `header`)
	hasFocus(p, ".signin input")
	signIn(p, expired)
	says(p, ".signin", `auth token expired at \d`)
	signIn(p, c.Token)
	hasFocus(p, ".list h1")
}

func TestTheHintOfTheSignInAllowsPunctuation(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1, Permissions: true})
	p := openAs(b, c.Nodes[0].URL(), "", "fp_with space")
	var hint string
	p.Must(`document.querySelector('.signin input:invalid').title`, &hint)
	if !strings.Contains(hint, "punctuation, and no spaces") {
		t.Errorf("the hint is %q, but generated auth tokens have an underscore", hint)
	}
}

func TestWithoutAWatchNoTimeCountsDown(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := prepare(t, nodes.Config{Count: 1, Permissions: true})
	ops := c.addPrincipal("ops", "--admin", "--read", "")
	c.StartAll()
	c.hold("db", "batch-1", "")
	p := openAs(b, c.Nodes[0].URL(), "#/leases/db", ops)
	p.Await("the page polls", isPolling)
	says(p, ".holder", `batch-1`)

	// A countdown would lose these ten of its 50 minutes, until the next look.
	p.Must(`new MutationObserver(() => { window.counted ||= /(3\d|40)\smin/.test(document.body.innerText) }).observe(document.body, { subtree: true, childList: true, characterData: true })`, nil)
	skipTenMinutes(p)
	for _, place := range []string{".list", ".holder"} {
		says(p, place+" .left", `(4\d|50)\smin.*at the last look`)
	}
	p.Await("it has never counted down", `!window.counted`)
	keepPicture(t, p, "last-look.png")

	c.auth("grant", "ops", "--watch", "")
	for _, place := range []string{".list", ".holder"} {
		says(p, place+" .left", `min`, `last look`)
	}
}
