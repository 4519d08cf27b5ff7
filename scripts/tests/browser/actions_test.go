package browser_test

import (
	"os/exec"
	"regexp"
	"testing"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/tests/browser"
)

func TestAChangeWithoutEffectIsReported(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1, Permissions: true})
	token := c.hold("db", "first", "")
	p := openAs(b, c.Nodes[0].URL(), "#/leases/db", c.Token)

	press(p, ".holder", "Release")
	says(p, "dialog[open]", `first`)
	c.API.Release("db", token)
	token = c.hold("db", "second", "")
	says(p, ".holder", `second`)
	press(p, "dialog[open]", "Release")
	says(p, ".notice", `first .* no longer held db`)
	hasFocus(p, ".notice button")
	for _, barrier := range p.Barriers() {
		t.Error(barrier)
	}
	keepPicture(t, p, "notice.png")

	c.queue("db", "third")
	press(p, ".queue", "Cancel")
	says(p, "dialog[open]", `third`)
	c.API.Release("db", token)
	says(p, ".detail", `Nobody waits`)
	press(p, "dialog[open]", "Cancel")
	says(p, ".notice", `third no longer waits for db, and may hold the lease now`)
	visit(p, "#/keys")
	says(p, "body", `no longer waits.*No key`)
	press(p, ".notice", "Dismiss")
	says(p, "body", `No key`, `no longer waits`)
	hasFocus(p, ".list h1")
	if holder := c.API.Do("GET", "/v1/leases/db", "").Text("holder"); holder != "third" {
		t.Errorf("the holder is %q, want third", holder)
	}
}

func TestTheReleaseDialogNamesTheLeaseForAShell(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1})
	p := openPage(b, c.Nodes[0], "")
	for name, want := range map[string]string{"jobs/db-1": "jobs/db-1", `it's $HOME "*" \ ~`: `it's $HOME "*" \ ~`, "-x": "LEASE"} {
		c.hold(name, "batch-1", "")
		p.Must(`location.hash = '#/leases/' + encodeURIComponent(String.raw`+"`"+name+"`)", nil)
		says(p, ".detail h1", regexp.QuoteMeta(name))
		press(p, ".holder", "Release")
		says(p, "dialog[open] pre", `fencepost lock`)
		var command string
		p.Must(`document.querySelector('dialog[open] pre').innerText`, &command)
		got, err := exec.Command("sh", "-c", `fencepost() { printf %s "$2"; }; `+command).CombinedOutput()
		if err != nil || string(got) != want {
			t.Errorf("%s: the shell passes %q (%v), want %q", command, got, err, want)
		}
		press(p, "dialog[open]", "Keep it")
	}
}

func TestTheReleaseDialogKnowsSharedLeases(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1})
	p := openPage(b, c.Nodes[0], "")
	for _, lease := range []struct{ name, claim, want, not, withWaiter string }{
		{"exclusive", ``, `lock exclusive --fence-login`, `--slots|next in the queue`, `next holder does the fencing`},
		{"some", `,"slots":4,"take":3`, `may still accept its writes`, `fencepost lock|next in the queue`, `may still accept its writes`},
		{"all", `,"slots":4,"take":4`, `lock all --slots 4 --take 4 --fence-login`, `next in the queue`, `next holder does the fencing`},
	} {
		c.hold(lease.name, "batch-1", lease.claim)
		visit(p, "#/leases/"+lease.name)
		says(p, ".detail", `Lease\s+`+lease.name+`.*batch-1`)
		press(p, ".holder", "Release")
		says(p, "dialog[open]", lease.want, lease.not)
		c.queue(lease.name, "writer")
		says(p, "tr[aria-current] .pill", `1`)
		says(p, "dialog[open]", lease.withWaiter, `fencepost lock`)
		press(p, "dialog[open]", "Keep it")
	}
}

func TestTheFocusGoesWhereTheUserWouldGoOn(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1})
	token := c.hold("db", "first", "")
	p := openPage(b, c.Nodes[0], "#/leases/db")

	press(p, ".holder", "Release")
	press(p, "dialog[open]", "Keep it")
	hasFocus(p, ".holder button")
	c.API.Release("db", token)
	hasFocus(p, ".detail h1")

	c.hold("db", "second", "")
	press(p, ".holder", "Release")
	press(p, "dialog[open]", "Release")
	says(p, ".detail", `Nobody holds it`)
	hasFocus(p, ".detail h1")

	for _, view := range []string{"keys", "jobs", "refusals", "nodes", "leases"} {
		visit(p, "#/"+view)
		hasFocus(p, `#page:has([aria-current][href="#/`+view+`"]) .list h1`)
	}
	visit(p, "#/leases/unlisted")
	hasFocus(p, ".detail h1")
	visit(p, "#/leases")
	hasFocus(p, ".list h1")
}
