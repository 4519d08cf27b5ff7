package client

import (
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/bubble"
)

// The conformance suite checks the rules that all clients share (C27). These tests check what is particular to Go.

// mirrorStep is an event that ends a step, with these fields of a Changes document.
func mirrorStep(index int, fields string) string {
	return fmt.Sprintf("event: changes\ndata: {%s,\"last\":true,\"index\":%d}\nid: %[2]d\n\n", fields, index)
}

// thenSilent sends these lines of events, and then nothing until the client has gone.
func thenSilent(lines string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		sendEvents(lines)(w, r)
		http.NewResponseController(w).Flush()
		silent(w, r)
	}
}

func TestCloseEndsAMirror(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		c, _ := connect(t, nodes)
		next, stop := iter.Pull2(c.Mirror(within(t, time.Minute), "db/"))
		defer stop()
		if view, err, _ := next(); err != nil || !view.Current {
			t.Fatalf("got %+v, %v, want a current view", view, err)
		}
		began := time.Now()
		c.Close()
		if took := time.Since(began); took > closeTimeout {
			t.Errorf("Close took %s", took)
		}
		if _, err, _ := next(); !errors.Is(err, ErrClosed) {
			t.Errorf("the running mirror: got %v, want ErrClosed", err)
		}
		nextOfNew, stopNew := iter.Pull2(c.Mirror(t.Context(), "db/"))
		defer stopNew()
		if _, err, _ := nextOfNew(); !errors.Is(err, ErrClosed) {
			t.Errorf("a new mirror: got %v, want ErrClosed", err)
		}
	})
}

func TestLeavingTheLoopClosesAMirror(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		c, network := connect(t, nodes)
		var open openRequests
		network.set(only("/mirror", open.in(says(thenSilent(mirrorStep(1, `"reset":true`))))))
		for range c.Mirror(t.Context(), "db/") {
			break
		}
		synctest.Wait()
		if now, most := open.counts(); now != 0 || most != 1 {
			t.Errorf("%d of %d requests are open, want 0 of 1", now, most)
		}
	})
}

func TestAMirrorOutlastsTheConnectTimeout(t *testing.T) {
	server := httptest.NewServer(nil)
	server.Close()
	c := newClient(t, []string{server.URL}, WithConnectTimeout(time.Nanosecond))
	ctx := within(t, 100*time.Millisecond)
	next, stop := iter.Pull2(c.Mirror(ctx, "db/"))
	defer stop()
	if _, err, _ := next(); ctx.Err() == nil || !errors.Is(err, ctx.Err()) {
		t.Errorf("got %v, want the end of the context", err)
	}
}

func TestAMirrorReconnectsAfterADamagedStream(t *testing.T) {
	for name, damaged := range map[string]string{
		"a value":          mirrorStep(1, `"reset":true,"keys":[{"key":"k","value_base64":"?"}]`),
		"an id":            "event: changes\ndata: {\"reset\":true}\nid: x\n\n",
		"a refusal":        "event: refused\ndata: {\n\n",
		"no reset to open": mirrorStep(1, `"keys":[{"key":"k"}]`),
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t, sendEvents(damaged), thenSilent(mirrorStep(2, `"reset":true`)))
			next, stop := iter.Pull2(newClient(t, []string{n.URL}).Mirror(within(t, time.Minute), ""))
			defer stop()
			if view, err, _ := next(); err != nil || view.Index != 2 {
				t.Errorf("got %+v, %v, want the second connection's view", view, err)
			}
		})
	}
}

// BenchmarkMirrorChange measures the time from a node's sending of one change until the loop has the view.
func BenchmarkMirrorChange(b *testing.B) {
	value := base64.StdEncoding.EncodeToString(make([]byte, 100))
	key := func(i int) string { return fmt.Sprintf(`{"key":"config/%d","version":1,"value_base64":%q}`, i, value) }
	for _, count := range []int{1000, 10_000} {
		b.Run(fmt.Sprint(count, " keys"), func(b *testing.B) {
			steps := make(chan string)
			server := httptest.NewServer(withoutDiscovery(func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Content-Type", wire.ContentTypeEvents)
				for step := range steps {
					io.WriteString(w, step)
					http.NewResponseController(w).Flush()
				}
			}))
			defer server.Close()
			defer close(steps)
			c := must(New([]string{server.URL}))
			defer c.Close()
			next, stop := iter.Pull2(c.Mirror(b.Context(), "config/"))
			defer stop()

			var first strings.Builder
			first.WriteString("event: changes\ndata: {\"reset\":true}\n\n")
			for i := range count {
				fmt.Fprintf(&first, "event: changes\ndata: {\"keys\":[%s]}\n\n", key(i))
			}
			go func() { steps <- first.String() + "id: 1\n\n" }()
			next()
			for index := 2; b.Loop(); index++ {
				steps <- mirrorStep(index, `"keys":[`+key(index%count)+"]")
				view, err, _ := next()
				if err != nil || view.Index != uint64(index) || len(view.Keys) != count {
					b.Fatalf("step %d gave no view with all keys: %v", index, err)
				}
			}
		})
	}
}
