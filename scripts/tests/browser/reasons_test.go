package browser_test

import (
	"bytes"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"testing"
	"time"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/tests/browser"
)

func (c *cluster) refuse(key string, token uint64, header ...string) {
	c.t.Helper()
	if a := c.API.Put(key, token, "x", header...); a.Status < 400 {
		c.t.Fatalf("%s was written with token %d: %s", key, token, a)
	}
}

func TestWebPageGivesTheTrueReasonOfEachRefusal(t *testing.T) {
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1})
	former := c.API.Acquire("db", time.Hour)
	c.API.Release("db", former)
	holder := c.API.Acquire("db", time.Hour)
	other := c.API.Acquire("other", time.Hour)
	c.API.Put("theirs", other, "x")
	c.API.Put("open", other, "x", wire.HeaderFencingOpen, "true")
	c.API.Put("made-up", holder, "x")
	c.API.Put("future", holder, "x")
	c.refuse("late", former)
	c.refuse("theirs", holder)
	c.refuse("misnamed", holder, wire.HeaderFencingLease, "other")
	c.refuse("open", holder)
	c.refuse("made-up", 1)
	c.refuse("future", other+1_000_000)

	p := openPage(b, c.Nodes[0], "#/leases/db")
	expect := func(key, title, reason string) {
		t.Helper()
		item := fmt.Sprintf(`[...document.querySelectorAll('.history .refused')].find(r => r.querySelector('a').innerText === %q)?.innerText`, key)
		// A refusal may be shown before the history that explains it has been read again.
		p.Await(fmt.Sprintf("%s has %q and %q", key, title, reason), fmt.Sprintf("Boolean(%s?.startsWith(%q) && %[1]s.includes(%[3]q))", item, title, reason))
	}
	expect("late", "Late write refused", "after its lease had been released")
	expect("theirs", "Write refused", "the key belongs to another lease")
	expect("misnamed", "Write refused", "the token is of the wrong lease")
	expect("open", "Write refused", "the key has accepted a newer token")
	expect("made-up", "Write refused", "or it never was a token")
	expect("future", "Write refused", "never issued")

	backup := c.API.Do("GET", "/v1/snapshot", "").Raw
	if a := c.API.Do("POST", "/v1/snapshot/restore", string(backup), "Content-Type", "application/octet-stream"); a.Status != 200 {
		t.Fatalf("restore: %s", a)
	}
	c.refuse("restored", holder)
	expect("restored", "Late write refused", "after its lease had been ended by a restore")
	if a := c.API.Do("GET", "/v1/history/restored", ""); !bytes.Contains(a.Raw, []byte(`"gaps":[]`)) {
		t.Errorf("the history after a restore: %s", a)
	}
	keepPicture(t, p, "reasons.png")
	p.Must(`location.hash = '#/nodes'`, nil)
	p.Await("it tells of the blocked names", `document.body.innerText.includes('block their names, 2 in all')`)
	keepPicture(t, p, "restored.png")
}

func TestARefusalSaysWhichLeaseWasHeld(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1})
	c.API.Put("report", c.hold("db", "owner", ""), "x")
	shared := c.hold("pool", "a", `,"slots":3`)
	c.hold("pool", "b", `,"slots":3`)
	p := openPage(b, c.Nodes[0], "")
	for token, want := range map[uint64]string{
		shared: `The writer's lease pool, by a with token \d+\. If it was shared, it may have had other holders`,
		1:      `The key's lease db, by owner with token`,
	} {
		c.refuse("report", token, wire.HeaderFencingGuard, "held")
		newest := c.API.Do("GET", "/v1/refusals?limit=1", "").List("refusals")[0]
		visit(p, fmt.Sprintf("#/refusals/%d%%2Freport", nodes.Reply{Body: newest}.Number("index")))
		says(p, ".detail", want)
	}
	for _, barrier := range p.Barriers() {
		t.Error(barrier)
	}
	keepPicture(t, p, "held-then.png")
}

// keepPicture is for a person who wants to see what a test saw.
func keepPicture(t *testing.T, p *browser.Page, name string) {
	if dir := *pictures; dir != "" {
		if err := os.WriteFile(filepath.Join(dir, name), p.Picture(), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// The page gets a history of known times: the answers of a real node, with those replaced.
func TestHistoryBandIsTrueToTime(t *testing.T) {
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1})
	c.API.Release("db", c.API.Acquire("db", time.Hour))
	c.API.Acquire("db", time.Hour)
	p := openPage(b, c.Nodes[0], "#/nodes")
	ago := func(hours time.Duration) string { return time.Now().Add(-hours * time.Hour).Format(time.RFC3339) }
	p.Must(fmt.Sprintf(`{
		const real = window.fetch
		window.fetch = async (url, options) => {
			const answer = await real(url, options)
			if (!url.includes('/v1/history/')) return answer
			const history = await answer.json()
			Object.assign(history.holders[0], { granted: %q, ended: %q })
			history.holders[1].granted = %q
			return Response.json(history, { headers: answer.headers })
		}
		const now = Date.now
		Date.now = () => now() + 500 * 3600_000 // the viewer's clock is wrong
		location.hash = '#/leases/db'
	}`, ago(100), ago(90), ago(80)), nil)

	p.Await("the band is drawn", `document.querySelectorAll('.band .tenure').length === 2 && document.querySelector('.axis').innerText.endsWith('now')`)
	var got []float64
	p.Must(`[...document.querySelectorAll('.band .tenure')].flatMap(e => [e.offsetLeft, e.offsetWidth].map(px => 100 * px / e.parentNode.offsetWidth))`, &got)
	for i, want := range []float64{0, 10, 20, 80} {
		if math.Abs(got[i]-want) > 2 {
			t.Fatalf("the holders' beginnings and lengths are %.0f %% of the band, want 0, 10, 20 and 80", got)
		}
	}
	keepPicture(t, p, "band.png")

	var seen []string
	p.Must(`[...new Set(Array.from({ length: 80 }, (_, width) => {
		const part = document.querySelector('.band .tenure')
		part.style.width = width + 'px'
		part.firstChild.textContent = '79'
		const range = document.createRange()
		range.selectNodeContents(part.firstChild)
		const text = range.getBoundingClientRect(), box = part.getBoundingClientRect()
		return text.top >= box.bottom ? 'hidden' : text.right <= box.right && text.bottom <= box.bottom ? 'whole' : 'cut'
	}))]`, &seen)
	if fmt.Sprint(seen) != "[hidden whole]" {
		t.Errorf("as its part of the band grows, a token is %v", seen)
	}
}
