package browser_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/chromedp/chromedp/kb"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/tests/browser"
)

func TestTheSecondHalfOfADoubleClickReachesNothing(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1})
	for i := range 20 {
		c.hold(fmt.Sprint("beneath-", i), "batch-2", "")
	}
	p := openPage(b, c.Nodes[0], "")
	const shortly, later = 200 * time.Millisecond, 2 * time.Second
	when := time.Now()
	after := func(d time.Duration) time.Time {
		when = when.Add(d)
		return when
	}
	const noDialog = `!document.querySelector('dialog')`

	for _, double := range []struct {
		name          string
		first, second func(browser.Point)
	}{
		{"a slow double click", func(at browser.Point) { p.Click(at, 1, after(later)) }, func(at browser.Point) { p.Click(at, 2, after(later)) }},
		{"two clicks that are not counted", func(at browser.Point) { p.Click(at, 1, after(later)) }, func(at browser.Point) { p.Click(at, 1, after(shortly)) }},
		{"a double tap", func(at browser.Point) { p.Tap(at, after(later)) }, func(at browser.Point) { p.Tap(browser.Point{X: at.X + 9, Y: at.Y}, after(shortly)) }},
	} {
		c.hold("db", "batch-1", "")
		visit(p, "#/leases/db")
		press(p, ".holder", "Release")
		at := p.Middle("dialog[open] .main")
		double.first(at)
		p.Await("the dialog is gone", noDialog)
		says(p, ".detail", `Nobody holds it`)
		double.second(at)
		drawn(p)
		var place string
		p.Must(`location.hash`, &place)
		if place != "#/leases/db" {
			t.Errorf("%s has opened %s", double.name, place)
		}
		double.first(at)
		says(p, ".detail h1", `beneath`) // a click of its own does reach the list
	}

	// A double click on the lease's Release does not confirm, even if the dialog has its Release in the same place.
	token := c.hold("db", "batch-1", "")
	visit(p, "#/leases/db")
	says(p, ".detail", `^.\s*Lease\s+db.*Since.*Release`, `Loading`) // so the button no longer moves
	at := p.Middle(".holder button")
	p.Click(at, 1, after(later))
	from := p.Middle("dialog[open] .main")
	p.Must(fmt.Sprintf(`document.querySelector('dialog').style.translate = '%fpx %fpx'`, at.X-from.X, at.Y-from.Y), nil)
	holdBackoffs(p)
	p.Click(at, 2, after(shortly))
	p.Await("nothing was sent", `posts === 0`)

	// Enter, pressed twice, does not dismiss the message that the first press has caused.
	c.API.Release("db", token)
	p.Key(kb.Tab, after(shortly))
	hasFocus(p, "dialog .main")
	p.Key(kb.Enter, after(shortly))
	hasFocus(p, ".notice button")
	p.Key(kb.Enter, after(shortly))
	drawn(p)
	says(p, ".notice", `Nothing was released`)
	p.Key(kb.Enter, after(later))
	p.Await("a later Enter dismisses it", `!document.querySelector('.notice')`)
}
