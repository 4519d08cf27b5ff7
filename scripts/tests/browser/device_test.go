package browser_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/chromedp/chromedp"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/tests/browser"
)

func TestANarrowScreenShowsThatANodeIsDown(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := start(t, nodes.Config{})
	p := openPage(b, c.Leader(), "")
	c.hold("db", "batch-1", "")
	c.refuse("report", 1) // its badge takes room, too
	c.Kill(c.Follower())
	says(p, ".top nav", `Refused\s+1.*2 of 3`)

	for name, width := range map[string]int{"down-360.png": 360, "down-320.png": 320} {
		p.Resize(width, 640)
		var visible bool
		p.Must(`{
			const badge = document.querySelector('.top .pill.warn'), box = badge.getBoundingClientRect()
			document.elementFromPoint(box.right - 2, box.top + box.height / 2) === badge
		}`, &visible)
		if !visible {
			t.Errorf("on a screen of %d px, the badge is cut off", width)
		}
		keepPicture(t, p, name)
	}
}

// profileWithoutStorage makes a profile in which Chromium blocks all cookies, and with them all storage.
func profileWithoutStorage(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "Default"), 0o700); err != nil {
		t.Fatal(err)
	}
	const blockCookies = `{"profile":{"default_content_setting_values":{"cookies":2}}}`
	if err := os.WriteFile(filepath.Join(dir, "Default", "Preferences"), []byte(blockCookies), 0o600); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestThePageWorksWithoutStorage(t *testing.T) {
	t.Parallel()
	b := browser.Start(t, chromedp.UserDataDir(profileWithoutStorage(t)))
	c := start(t, nodes.Config{Count: 1, Permissions: true})
	c.hold("db", "batch-1", "")
	p := b.Open(c.Nodes[0].URL()+"/ui/", 1280, 860)
	if err := p.Do(`sessionStorage.length`, nil); err == nil {
		t.Fatal("the browser does not block storage")
	}

	signIn(p, c.Token)
	says(p, ".list", `batch-1`)
	p.Must(`location.reload()`, nil)
	says(p, ".signin", `Who are you`, `not valid`)

	signIn(p, c.Token)
	says(p, ".list", `batch-1`)
	p.Must(`document.querySelector('.me button').click()`, nil)
	says(p, ".signin", `Who are you`)
}

func TestTheAuthTokenSurvivesAReload(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1, Permissions: true})
	p := openAs(b, c.Nodes[0].URL(), "", c.Token)
	p.Await("the page is live", isLive)
	p.Must(`window.beforeReload = true; location.reload()`, nil)
	p.Await("the page is live again", `!window.beforeReload && `+isLive)
}
