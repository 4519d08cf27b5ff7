package browser_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/tests/browser"
)

func TestWebPageShowsTheTrueLengthOfAHold(t *testing.T) {
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1})
	c.API.Release("db", c.API.Acquire("db", time.Hour))
	p := openPage(b, c.Nodes[0], "#/leases/db")
	worded := func(ms int) (text string) {
		p.Must(fmt.Sprintf(`import('/ui/static/parts.js').then(parts => parts.elapsed(%d))`, ms), &text)
		return text
	}
	for ms, want := range map[int]string{0: "0 ms", 65: "65 ms", 1001: "1 s", 1950: "1.9 s", 59_001: "59 s", 61_200: "1 min 1 s"} {
		if got := strings.ReplaceAll(worded(ms), "\u00a0", " "); got != want {
			t.Errorf("%d ms: got %q, want %q", ms, got, want)
		}
	}

	const history = `document.querySelector('.history')`
	p.Await("the hold has ended", history+`?.innerText.includes('released after')`)
	var held int
	p.Must(`[...`+history+`.querySelectorAll('time')].map(t => new Date(t.dateTime)).reduce((since, until) => until - since)`, &held)
	p.Await("its length is shown", fmt.Sprintf("%s.innerText.includes(%q)", history, "released after "+worded(held)))
}
