package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/client/internal/idempotency"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/bubble"
	"fencepost/scripts/testkit/memcluster"
)

func remembered(cluster *memcluster.Cluster) (n int) {
	cluster.Apply(&fsmpb.Command{Op: &fsmpb.Command_Advance{Advance: &fsmpb.Advance{}}})
	cluster.See(func(s *fsm.State) { n = s.Counts().Requests })
	return n
}

// The cluster keeps one record for each call that was in flight at the same time. That holds from the first call on,
// before the client knows the cluster clock, and for calls whose keys have no end.
func TestP11_ABusyClientTakesOneRecordForEachCallInFlight(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cluster, nodes := newCluster(t)
		c, _ := connect(t, nodes)
		long, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		const workers = 4
		var wg sync.WaitGroup
		for i := range workers {
			wg.Go(func() {
				name, ctx := fmt.Sprint("job", i), []context.Context{t.Context(), long}[i%2]
				for range idempotency.AskClockEvery / 4 {
					g, err := c.Grant(ctx, name, Wait([]time.Duration{0, Forever}[i/2]))
					if err != nil {
						t.Error(err)
						return
					}
					_, refusal := c.Put(ctx, name, nil, Write{Token: g.Token}.If(1))
					_, err = c.Put(ctx, name, nil, Write{Token: g.Token})
					if released, _ := c.Release(ctx, name, g.Token); err != nil || !released || !errors.Is(refusal, ErrMismatch) {
						t.Errorf("put: %v; refusal: %v; released: %t", err, refusal, released)
					}
				}
			})
		}
		wg.Wait()
		if n := remembered(cluster); n == 0 || n > workers {
			t.Errorf("%d requests of %d workers are remembered", n, workers)
		}
		sleep(fsm.KeepRequestMS*time.Millisecond + time.Minute)
		if n := remembered(cluster); n != 0 {
			t.Errorf("%d requests of an idle client are still remembered", n)
		}
	})
}

// The key of an OutcomeError still tells the first outcome after the client has made other calls.
func TestP11_AKeyThatWasShownStaysUsable(t *testing.T) {
	for name, lose := range map[string]func(*http.Response) (*http.Response, error){
		"no answer": func(*http.Response) (*http.Response, error) { return nil, io.ErrUnexpectedEOF },
		"an answer that is not the API's": func(r *http.Response) (*http.Response, error) {
			r.Body = io.NopCloser(strings.NewReader("<html>"))
			return r, nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				_, nodes := newCluster(t)
				_, net := connect(t, nodes)
				c, _ := connect(t, nodes, WithoutRetry(), WithTransport(losesFirstPut{net, new(atomic.Bool), lose}))
				w := mustAcquire(t, c, "a").Guard(Held)
				_, err := c.Put(t.Context(), "k", []byte("first"), w)
				o, ok := errors.AsType[*OutcomeError](err)
				if !ok || !o.Unknown {
					t.Fatalf("got %v, want an unknown outcome", err)
				}
				second, err := c.Put(t.Context(), "k", []byte("second"), w)
				if err != nil {
					t.Fatal(err)
				}
				first, err := c.Put(WithIdempotencyKey(t.Context(), o.Key), "k", []byte("first"), w)
				if err != nil || first.Version >= second.Version {
					t.Errorf("the retry got %+v, %v, want a version below %d", first, err, second.Version)
				}
			})
		})
	}
}

type losesFirstPut struct {
	next http.RoundTripper
	lost *atomic.Bool
	lose func(*http.Response) (*http.Response, error)
}

func (l losesFirstPut) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := l.next.RoundTrip(r)
	if err != nil || r.Method != http.MethodPut || l.lost.Swap(true) {
		return resp, err
	}
	resp.Body.Close()
	return l.lose(resp)
}

// A process that was cloned with its memory, as from a snapshot of a virtual machine, has the lanes of the
// original. It must neither get the original's answers nor fail.
func TestP11_ACloneMakesItsOwnCalls(t *testing.T) {
	for ahead := 1; ahead <= 2; ahead++ {
		bubble.Test(t, func(t *testing.T) {
			_, nodes := newCluster(t)
			original, _ := connect(t, nodes)
			clone, _ := connect(t, nodes)
			g, err := original.Grant(t.Context(), "a")
			if err != nil {
				t.Fatal(err)
			}
			lane := original.caller.Keys.TakeLane()
			original.caller.Keys.ReturnLane(lane)
			clone.caller.Keys.ReturnLane(lane)
			var version uint64
			for _, c := range append(slices.Repeat([]*Client{original}, ahead), clone) {
				put, err := c.Put(t.Context(), "k", nil, Write{Token: g.Token})
				if err != nil || put.Version <= version {
					t.Fatalf("the original is %d ahead: got %+v, %v, want a version above %d", ahead, put, err, version)
				}
				version = put.Version
			}
		})
	}
}

// A key that has no end can't have expired, whatever a server says. The call is not repeated under
// other keys for ever.
func TestP11_OnlyKeysWithAnEndExpire(t *testing.T) {
	var asked atomic.Int32
	s := httptest.NewServer(withoutDiscovery(func(w http.ResponseWriter, _ *http.Request) {
		asked.Add(1)
		w.Header().Set("Content-Type", wire.ContentTypeProblem)
		w.WriteHeader(http.StatusGone)
		io.WriteString(w, `{"code":"key_expired"}`)
	}))
	defer s.Close()
	c, err := New([]string{s.URL})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	c.caller.Keys.SetClock(1, time.Now())
	_, err = c.Acquire(t.Context(), "a")
	var e *Error
	if !errors.As(err, &e) || e.Code != wire.CodeKeyExpired || asked.Load() != 2 {
		t.Errorf("after %d attempts: %v", asked.Load(), err)
	}
}

// A client that is wrong about the cluster clock learns that from a refusal, and repeats the call with another key. If an earlier
// attempt may have been applied, it doesn't: then the outcome is unknown.
func TestP11_AWrongClockCostsNoCall(t *testing.T) {
	for name, ms := range map[string]uint64{"behind": 1, "ahead": 1 << 40} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				_, nodes := newCluster(t)
				c, net := connect(t, nodes)
				l := mustAcquire(t, c, "a")
				sleep(idempotency.UsableAfter + DefaultPatience + time.Second)
				c.caller.Keys.SetClock(ms, time.Now())
				if _, err := c.Put(t.Context(), "k", nil, l.Guard(Held)); err != nil {
					t.Fatal(err)
				}
				if n := len(net.requests("/v1/kv/k")); n != 2 || c.caller.Keys.KnowsClock() {
					t.Errorf("%d attempts, want one that is refused and one that is not; the clock is known: %t", n, c.caller.Keys.KnowsClock())
				}
			})
		})
	}
}

// A key that expires would be useless for a call that may wait for longer than that.
func TestP11_KeysOfLongWaitsDoNotExpire(t *testing.T) {
	n := newNode(t, ok(granted))
	c := newClient(t, []string{n.URL})
	c.caller.Keys.SetClock(1<<40, time.Now())
	for wait, expires := range map[time.Duration]bool{0: true, time.Minute: true, time.Hour: false, Forever: false} {
		must(c.Grant(t.Context(), "a", Wait(wait)))
		acquires := slices.DeleteFunc(n.requests(), func(r *http.Request) bool { return r.Method != http.MethodPost })
		key := acquires[len(acquires)-1].Header.Get(wire.HeaderIdempotencyKey)
		if strings.HasSuffix(key, wire.KeyUntilMark+"0") == expires {
			t.Errorf("wait %s: the key is %s, but expires should be %t", wait, key, expires)
		}
	}
}
