//go:build linux

package faults

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net"
	"testing"

	"fencepost/scripts/cmd/chaos/load"
)

func TestWhatASleeperIsToldIsJudged(t *testing.T) {
	const stopped, woken = 100, 200
	for _, tt := range []struct {
		what  string
		newer uint64
		told  []load.News
		found bool
	}{
		{"loss first, then refused", 9, []load.News{{What: load.NewsLost, Began: 90, At: 210}, {What: load.NewsRefused, Began: 220, At: 230}, {What: load.NewsAcquired, Began: 240, At: 250}}, false},
		{"a late answer to what was sent before", 9, []load.News{{What: load.NewsWrote, Began: 90, At: 210}, {What: load.NewsLost, Began: 211, At: 212}}, false},
		{"a write after it woke", 9, []load.News{{What: load.NewsWrote, Began: 201, At: 210}, {What: load.NewsLost, Began: 211, At: 212}}, true},
		{"a failure before the loss", 9, []load.News{{What: load.NewsFailed, Began: 201, At: 210}, {What: load.NewsLost, Began: 211, At: 212}}, true},
		{"an old token accepted under a newer one", 9, []load.News{{What: load.NewsLost, Began: 201, At: 210}, {What: load.NewsSlipped, Began: 211, At: 212, Token: 5}}, true},
		{"an old token that nobody superseded", 0, []load.News{{What: load.NewsLost, Began: 201, At: 210}, {What: load.NewsSlipped, Began: 211, At: 212, Token: 5}}, false},
	} {
		var lines bytes.Buffer
		for _, n := range tt.told {
			json.NewEncoder(&lines).Encode(n)
		}
		a := new(pauseHolder)
		a.told.Follow(&lines)
		a.judge(stopped, woken, tt.newer)
		if (len(a.found) > 0) != tt.found {
			t.Errorf("%s: found %q", tt.what, a.found)
		}
	}
}

// The reader of news stops with its process, and has all until then.
func TestJournalFollows(t *testing.T) {
	r, w := net.Pipe()
	var j load.Journal
	done := make(chan struct{})
	go func() {
		defer close(done)
		j.Follow(r)
	}()
	io.WriteString(w, `{"what":"wrote","at":5}`+"\n"+`{"what":"lost","at":7}`+"\n"+`{"what":"cut`)
	w.Close()
	<-done
	if got := j.Since(5); len(got) != 1 || got[0].What != load.NewsLost {
		t.Errorf("got %+v", got)
	}
	a := &pauseHolder{told: load.Journal{All: j.All}, exited: make(chan struct{})}
	if err := a.hears(context.Background(), 0, load.NewsLost); err != nil {
		t.Error(err)
	}
	close(a.exited)
	if a.hears(context.Background(), 7, load.NewsLost) == nil {
		t.Error("heard of what was not told")
	}
}
