package httpapi

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/cluster/feed"
	"fencepost/httpapi/internal/admission"
	"fencepost/scripts/testkit/herd"
)

// beatCounter tells a herd of the second flush of a quiet watch, which is its first beat.
type beatCounter struct {
	*httptest.ResponseRecorder
	beats   *herd.Herd
	flushes int
}

func (w *beatCounter) Flush() {
	w.flushes++
	if w.flushes == 2 {
		w.beats.Ran()
	}
}

func TestP15_QuietWatchesSendTheirPositionsAFewAtATime(t *testing.T) {
	defer herd.OneProcessor()()
	synctest.Test(t, func(t *testing.T) {
		const watches = 1000
		node := newMemory("n1")
		node.Feed = feed.New(100, watches)
		limits := DefaultLimits()
		limits.ClientOpen = watches
		h := New(node, Options{Limits: limits})
		defer h.Close()
		beats := herd.New(watches)
		began := time.Now()
		for range watches {
			r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/v1/watch", nil)
			go h.ServeHTTP(&beatCounter{ResponseRecorder: httptest.NewRecorder(), beats: beats}, r)
		}
		synctest.Wait()
		if got := node.Feed.Watchers(); got != watches {
			t.Fatalf("%d watches are open, want %d", got, watches)
		}
		got := beats.MostInOneRound()
		if got > admission.StepItems || time.Since(began) != watchHeartbeat {
			t.Errorf("after %s, %d watches ran ahead of a heartbeat; want a few, after %s", time.Since(began), got, watchHeartbeat)
		}
	})
}
