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
		{"\ufeffa", "ef bb bf 61", "4 bytes in hex"},
		{"\u202eab", "e2 80 ae 61 62", "5 bytes in hex"},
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
		p.Must(`[...document.querySelectorAll('.detail pre, .detail pre + p')].map(e => e.textContent)`, &got)
		if want := [2]string{v.shown, v.note}; got != want {
			t.Errorf("got %.80q, want %.80q", got, want)
		}
	}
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

func TestAValueCanBeFetchedAgain(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1})
	c.API.Put("report", c.hold("db", "batch-1", ""), "done")
	var failedOnce atomic.Bool
	base := c.front(c.Nodes[0], func(w http.ResponseWriter, r *http.Request) bool {
		if r.URL.Path != "/v1/kv/report" || failedOnce.Swap(true) {
			return false
		}
		w.WriteHeader(http.StatusBadGateway)
		return true
	})
	p := b.Open(base+"/ui/#/keys/report", 1280, 860)
	press(p, ".detail", "Show the value")
	says(p, ".detail .failed", `502`)
	press(p, ".detail", "Show the value")
	says(p, ".detail", `done`, `502`)
	hasFocus(p, ".detail pre")
}
