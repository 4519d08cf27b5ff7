package peers

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/httpapi/wire"
)

func TestHandshakesWithAnotherNodeStartAFewAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var dials atomic.Int32
		c := NewClient(&http.Transport{DialTLSContext: func(context.Context, string, string) (net.Conn, error) {
			dials.Add(1)
			return nil, errors.New("refused")
		}}, nil, nil, time.Minute, nil)
		var burst sync.WaitGroup
		for range 100 {
			burst.Go(func() { _, _ = c.RoundTrip(httptest.NewRequest(http.MethodGet, "https://n1/", nil)) })
		}
		time.Sleep(10*dialRound - time.Millisecond)
		if got, want := dials.Load(), int32(firstDials+9*maxHandshakes); got != want {
			t.Errorf("%d dials in ten rounds, want %d", got, want)
		}
		burst.Wait()
	})
}

func TestASilentNodeKeepsItsConnectionsWhileItAnswersForwardedRequests(t *testing.T) {
	for _, forwards := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			var silent atomic.Bool
			network := &fakeNetwork{describe: func(host string) *Status {
				if silent.Swap(false) {
					return nil
				}
				return statusOf(host)
			}}
			c := NewClient(network, nil, nil, time.Minute, nil)
			silent.Store(true)
			var asking sync.WaitGroup
			asking.Go(func() { _, _ = c.Status(t.Context(), "http://n1") })
			time.Sleep(time.Second)
			if forwards {
				_, _, _ = c.get(t.Context(), "http://n1", "/v1/kv/k", http.Header{wire.HeaderForwarded: {"n3"}})
			}
			asking.Wait()
			if dropped := network.redials.Load() > 0; dropped == forwards {
				t.Errorf("it has answered a forwarded request: %v; its connections were dropped: %v", forwards, dropped)
			}
		})
	}
}
