package browser_test

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/tests/browser"
)

func TestValuesAreShownAsTheyAre(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1})
	token := c.hold("db", "batch-1", "")
	random := make([]byte, 1000)
	_, _ = rand.NewChaCha8([32]byte{}).Read(random) // never fails
	const text = "a\tb\r\nc\n👩\u200d🚀 ❤\ufe0f 🏴\U000e0067\U000e0062\U000e0073\U000e0063\U000e0074\U000e007f é"
	p := openPage(b, c.Nodes[0], "")
	for i, v := range []struct{ value, shown, note string }{
		{"\x08\x01\x10\x02", "08 01 10 02", "4 bytes in hex"},
		{"caf\xe9", "63 61 66 e9", "4 bytes in hex"},
		{"A\xe2\x82", "41 e2 82", "3 bytes in hex"},
		{"\ufeffa", "[U+FEFF]a", "4 bytes"},
		{"\u202e<b>ab\u200e\u00ad", "[U+202E]<b>ab[U+200E U+00AD]", "13 bytes"},
		{string(random), fmt.Sprintf("% x", random[:256]), "1,000 bytes in hex, of which this is the beginning: the first 256"},
		{strings.Repeat("€", 2000), strings.Repeat("€", 1365), "6,000 bytes, of which this is the beginning: the first 4,095"},
		{text, text, fmt.Sprint(len(text), " bytes")},
		{"", "", "0 bytes"},
	} {
		key := fmt.Sprint("key", i)
		c.API.Put(key, token, v.value)
		visit(p, "#/keys/"+key)
		says(p, ".detail h1", key)
		press(p, ".detail", "Show the value")
		says(p, ".detail pre + p", `byte`)
		var got [2]string
		p.Must(`[...document.querySelectorAll('.detail pre, .detail pre + p')].map(e =>
			[...e.childNodes].map(n => (n.tagName === 'MARK' ? '[' + n.textContent + ']' : n.textContent)).join(''))`, &got)
		if want := [2]string{v.shown, v.note}; got != want {
			t.Errorf("got %.80q, want %.80q", got, want)
		}
	}
}

func TestAValueIsShownWholeOnRequestAndStaysOpen(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1})
	token := c.hold("db", "batch-1", "")
	long := strings.Repeat("Zu\u00adstand ", 600)
	c.API.Put("report", token, long+"first")
	p := openPage(b, c.Nodes[0], "#/keys/report")
	press(p, ".detail", "Show the value")
	says(p, ".detail", `the first 4,096`, ` first\n`)
	for _, barrier := range p.Barriers() {
		t.Error(barrier)
	}
	keepPicture(t, p, "value.png")
	press(p, ".detail", "Show all of it")
	says(p, ".detail pre", ` first$`)
	hasFocus(p, ".detail pre")

	p.Must(`document.querySelector('.search').focus()`, nil)
	c.API.Put("report", token, long+"second")
	says(p, ".detail pre", ` second$`)
	c.API.Put("report", token, strings.Repeat("\x00", 6000)+"\xff")
	says(p, ".detail pre", `^(00 ){6000}ff$`)
	hasFocus(p, ".search")
}

func TestAKeyShowsItsPresentType(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1})
	token := c.hold("db", "batch-1", "")
	c.API.Put("report", token, "x", "Content-Type", "text/csv")
	p := openPage(b, c.Nodes[0], "#/keys/report")
	says(p, ".detail", `text/csv`)
	c.API.Put("report", token, "{}", "Content-Type", "application/json")
	says(p, ".detail", `application/json`, `text/csv`)
}

func TestAValueIsFetchedAgainAfterAFailure(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1})
	c.API.Put("report", c.hold("db", "batch-1", ""), "done")
	var works atomic.Bool
	base := c.front(c.Nodes[0], func(w http.ResponseWriter, r *http.Request) bool {
		if r.URL.Path != "/v1/kv/report" || works.Load() {
			return false
		}
		w.WriteHeader(http.StatusBadGateway)
		return true
	})
	p := b.Open(base+"/ui/#/keys/report", 1280, 860)
	press(p, ".detail", "Show the value")
	says(p, ".detail", `Could not read the value: status 502`)
	works.Store(true)
	says(p, ".detail", `done`, `502`)
	hasFocus(p, ".detail pre")
}
