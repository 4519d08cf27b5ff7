package browser

import (
	"fmt"
	"time"

	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"
)

// This file gives a page input from a real mouse, finger or keyboard. Each event has the time that the test names,
// so two events can be a double click however slow the machine is.

// A Point is a place in the tab's window.
type Point struct{ X, Y float64 }

// Middle waits until there is an element for the selector, and returns its middle.
func (p *Page) Middle(selector string) (at Point) {
	p.b.t.Helper()
	element := fmt.Sprintf(`document.querySelector(%q)`, selector)
	p.Await("there is "+selector, element)
	p.Must(`(box => ({ X: box.x + box.width / 2, Y: box.y + box.height / 2 }))(`+element+`.getBoundingClientRect())`, &at)
	return at
}

func timestamp(t time.Time) input.TimeSinceEpoch {
	return input.TimeSinceEpoch(float64(t.UnixMilli()) / 1000)
}

// Click clicks with the mouse. count is 2 for the second half of a double click.
func (p *Page) Click(at Point, count int, when time.Time) {
	p.b.t.Helper()
	stamp := func(e *input.DispatchMouseEventParams) { e.Timestamp = timestamp(when) }
	must(p, chromedp.MouseClickXY(at.X, at.Y, chromedp.ClickCount(count), stamp))
}

// Tap touches the screen.
func (p *Page) Tap(at Point, when time.Time) {
	p.b.t.Helper()
	for _, touch := range []input.DispatchTouchEventParams{
		{Type: input.DispatchTouchEventTypeTouchStart, TouchPoints: []*input.TouchPoint{{X: at.X, Y: at.Y}}},
		{Type: input.DispatchTouchEventTypeTouchEnd, TouchPoints: []*input.TouchPoint{}},
	} {
		touch.Timestamp = timestamp(when)
		if _, err := chromedp.Call(p.ctx, input.DispatchTouchEvent, touch); err != nil {
			p.b.t.Fatal(err)
		}
	}
}

// Key presses a key, as package kb of chromedp names it.
func (p *Page) Key(key string, when time.Time) {
	p.b.t.Helper()
	adjust := func(e *input.DispatchKeyEventParams) {
		e.Timestamp = timestamp(when)
		if e.Type == input.DispatchKeyEventTypeKeyDown {
			e.Type = input.DispatchKeyEventTypeRawKeyDown // as from a keyboard: if the page cancels it, no character follows
		}
	}
	must(p, chromedp.KeyEvent(key, adjust))
}
