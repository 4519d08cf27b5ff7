package browser_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp/kb"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/tests/browser"
)

// inSight waits until all of an element is in the window, and nothing covers its top.
func inSight(p *browser.Page, element string) {
	p.Await(element+" is in sight", `(e => {
		const box = e.getBoundingClientRect(), first = e.getClientRects()[0]
		const inside = box.left >= 0 && box.right <= document.documentElement.clientWidth && box.top >= 0 && box.bottom <= innerHeight
		return inside && e.contains(document.elementFromPoint(first.x + first.width / 2, first.top + 1))
	})(`+element+`)`)
}

func TestLongNamesFitTheDialogAndTheHeaderOfAPhone(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := prepare(t, nodes.Config{Count: 1, Permissions: true})
	long := strings.Repeat("x", 120)
	flags := []string{"--acquire", "db", "--read", "db", "--watch", ""}
	for i := range 12 {
		flags = append(flags, "--read", fmt.Sprint("team/payments/production/eu-west/", i))
	}
	viewer := c.addPrincipal("payments-on-call-production-eu-west", flags...)
	c.StartAll()
	c.hold("db", long, "")
	p := openAs(b, c.Nodes[0].URL(), "#/leases/db", viewer)
	p.Await("the page is live", isLive)

	for _, width := range []int{800, 360} {
		p.Resize(width, 640)
		drawn(p)
		keepPicture(t, p, fmt.Sprint("header-", width, ".png"))
		inSight(p, `document.querySelector('.top select')`)
		inSight(p, `document.querySelector('.me summary')`)
	}
	p.Must(`document.querySelector('.me').open = true`, nil)
	keepPicture(t, p, "sign-out.png")
	inSight(p, `document.querySelector('.me button')`)
	p.Must(`document.querySelector('.me').open = false`, nil)

	press(p, ".holder", "Release")
	says(p, "dialog[open]", long)
	keepPicture(t, p, "long-holder.png")
	p.Await("the dialog's text fits", `(d => d.scrollWidth <= d.clientWidth)(document.querySelector('dialog'))`)
}

func TestAListKeepsItsPlaceAndItsFocusInSight(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1})
	token := c.hold("db", "batch-1", "")
	for i := range 120 {
		name := fmt.Sprintf("%03d", i)
		if i >= 50 {
			name += strings.Repeat("-long", 12) // so the second page is taller than the first
		}
		c.API.Put("db/once/"+name, token, failedRun)
	}
	p := openPage(b, c.Nodes[0], "#/jobs")
	p.Resize(360, 640)
	says(p, ".pages", `of 120`)
	drawn(p)

	const row40 = `document.querySelectorAll('a.row')[40]`
	var before, after float64
	p.Must(row40+`.scrollIntoView({ block: 'center' }); scrollY`, &before)
	for _, way := range []struct{ open, leave string }{
		{row40 + `.click()`, `document.querySelector('.back').click()`},
		{row40 + `.click()`, `history.back()`},
		{`history.forward()`, `history.back()`},
	} {
		p.Must(way.open, nil)
		says(p, ".detail h1", `040`)
		keepPicture(t, p, "job-far-down.png")
		inSight(p, `document.querySelector('.detail h1')`)
		p.Must(way.leave, nil)
		hasFocus(p, "a.row")
		p.Must(`scrollY`, &after)
		if after != before {
			t.Errorf("after %s, the list is at %v px, want %v", way, after, before)
		}
	}

	for _, width := range []int{1280, 360} {
		p.Resize(width, 640)
		drawn(p)
		p.Must(row40+`.focus()`, nil)
		for range 15 {
			p.Key(kb.ArrowUp, time.Now())
			inSight(p, `document.activeElement`)
		}
		keepPicture(t, p, fmt.Sprint("going-up-", width, ".png"))
		for _, turn := range [][2]string{{"Next", "51–"}, {"Next", "101–"}, {"Next", "101–"}, {"Previous", "51–"}, {"Previous", `\s1–`}} {
			press(p, ".pages", turn[0])
			says(p, ".pages", turn[1])
			hasFocus(p, ".pages button")
			inSight(p, `document.activeElement`)
		}
	}

	// If an item was opened by its address, its row may be anywhere.
	visit(p, "#/jobs/db%2Fonce%2F002")
	hasFocus(p, ".detail h1")
	p.Key(kb.Escape, time.Now())
	hasFocus(p, "a.row")
	inSight(p, `document.activeElement`)
}
