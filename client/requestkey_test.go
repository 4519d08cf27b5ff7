package client

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/wire"
	"fencepost/scripts/bubble"
)

// The cluster keeps what a busy client has written under for a minute or two, not for ten: else
// a client that writes 2,000 times a second would fill its table of requests.
func TestP11_KeysOfABusyClientAreForgottenSoon(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cluster, nodes := newCluster(t)
		c, _ := connect(t, nodes)
		l := mustAcquire(t, c, "a")
		const writes = 5 * askClockEvery
		for range writes {
			if _, err := c.Put(t.Context(), "k", nil, l.Guard(Held)); err != nil {
				t.Fatal(err)
			}
			sleep(time.Millisecond)
		}
		remembered := func() (n int) {
			cluster.Apply(&fsmpb.Command{Op: &fsmpb.Command_Advance{Advance: &fsmpb.Advance{}}})
			cluster.See(func(s *fsm.State) { n = s.Counts().Requests })
			return n
		}
		if n := remembered(); n < writes {
			t.Errorf("%d requests are remembered right after %d writes", n, writes)
		}
		sleep(keyUsable + DefaultPatience + time.Minute)
		if n := remembered(); n > askClockEvery+2 {
			t.Errorf("%d requests are still remembered, want those from before the client knew the clock", n)
		}
	})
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
	c.clock.Store(&clusterClock{1, time.Now()})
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
				sleep(keyUsable + DefaultPatience + time.Second)
				c.clock.Store(&clusterClock{ms, time.Now()})
				if _, err := c.Put(t.Context(), "k", nil, l.Guard(Held)); err != nil {
					t.Fatal(err)
				}
				if n := len(net.requests("/v1/kv/k")); n != 2 || c.clock.Load() != nil {
					t.Errorf("%d attempts, want one that is refused and one that is not; then the clock is %v", n, c.clock.Load())
				}
			})
		})
	}
}

// A key that expires would be useless for a call that may wait for longer than that.
func TestP11_KeysOfLongWaitsDoNotExpire(t *testing.T) {
	c := newClient(t, []string{"http://n1"})
	c.clock.Store(&clusterClock{ms: 1 << 40, at: time.Now()})
	for wait, expires := range map[time.Duration]bool{0: true, time.Minute: true, time.Hour: false, Forever: false} {
		if key := c.newKey(t.Context(), &call{wait: wait}); strings.Contains(key, wire.KeyUntilMark) != expires {
			t.Errorf("wait %s: the key is %s, but expires should be %t", wait, key, expires)
		}
	}
}
