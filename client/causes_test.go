package client

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/bubble"
)

func wantText(t *testing.T, err error, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("%q is missing in: %v", text, err)
		}
	}
}

// answersAfter gives an answer in place of the node, but slowly.
func answersAfter(d time.Duration, answer http.HandlerFunc) fault {
	return func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
		select {
		case <-time.After(d):
			answer(w, r)
		case <-r.Context().Done():
		}
	}
}

func TestC28_ADeadlineDuringAnAttemptHidesNoAnswer(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		c, net := connect(t, nodes)
		net.set(says(noLeader))
		time.AfterFunc(3*time.Second, func() { net.set(blackHole) })

		_, err := c.Grant(within(t, 4500*time.Millisecond), "a")

		checkOutcome(t, err, ErrUnknown)
		wantText(t, err, "cause: no_leader", "context deadline exceeded")
		failure, _ := errors.AsType[*OutcomeError](err)
		if _, isRefusal := failure.Last.(*Error); !isRefusal || errors.As(err, new(*Error)) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("errors.Is and errors.As find the wrong errors in %#v", failure)
		}
	})
}

func TestC28_AnOverdueAnswerCounts(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		c, net := connect(t, nodes, WithAttemptTimeout(time.Second))
		l := mustAcquire(t, c, "a", TTL(6*time.Second))
		net.set(answersAfter(1200*time.Millisecond, noLeader))

		_, err := c.Get(within(t, 5*time.Second), "k")
		<-l.Lost()

		wantText(t, err, "no_leader")
		wantText(t, l.Err(), "no_leader")
		lost, _ := errors.AsType[*LostError](l.Err())
		if _, isRefusal := lost.Last.(*Error); !isRefusal {
			t.Errorf("Last is %#v", lost.Last)
		}
	})
}

func TestC28_ANodeThatWorksOutdatesAllFailures(t *testing.T) {
	for name, call := range map[string]func(context.Context, *Client) error{
		"a wait": func(ctx context.Context, c *Client) error {
			_, err := c.Grant(ctx, "a", Wait(time.Hour))
			return err
		},
		"a watch": func(ctx context.Context, c *Client) (last error) {
			for _, last = range c.Watch(ctx, Watch{}) {
			}
			return last
		},
	} {
		for _, lasts := range []time.Duration{time.Second, 5 * time.Second, 30 * time.Second} {
			if name == "a wait" && lasts < DefaultAttemptTimeout {
				continue // a node that is silent so briefly may yet refuse
			}
			bubble.Test(t, func(t *testing.T) {
				_, nodes := newCluster(t)
				holder, _ := connect(t, nodes)
				mustAcquire(t, holder, "a")
				c, net := connect(t, nodes)
				net.set(says(noLeader), "n1")

				err := call(within(t, lasts), c)

				if err == nil || strings.Contains(err.Error(), "no_leader") || len(net.requests("", "n1")) == 0 {
					t.Errorf("%s, after %s at a node that works: %v", name, lasts, err)
				}
			})
		}
	}
}

func TestC28_ACallNamesTheNodesThatOtherCallsCouldNotReach(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		c, net := connect(t, nodes, WithoutRetry())
		net.set(blackHole, "n1", "n2")
		net.set(says(noLeader), "n3")
		var err error
		for range 3 { // each call asks one node
			_, err = c.Get(t.Context(), "k")
		}
		wantText(t, err, "no_leader", "no answer from n1, n2")

		net.set(says(noLeader), "n1")
		net.set(nil, "n2")
		sleep(20 * time.Second) // the client no longer avoids them
		for range 3 {           // n1 answers badly, and then n2 well
			_, err = c.ListLeases(t.Context(), Page{})
		}
		if unreached := c.caller.Nodes.Unreached(time.Time{}); err != nil || len(unreached) > 0 {
			t.Errorf("got %v, and %q count as unreached", err, unreached)
		}
	})
}

func TestC28_APollThatGetsNoAnswerCounts(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		c, net := connect(t, nodes)
		mustAcquire(t, c, "a", TTL(time.Hour))
		net.set(only("/v1/cluster", reset))
		sleep(time.Minute)
		if len(c.caller.Nodes.Unreached(time.Time{})) == 0 {
			t.Error("no node counts as unreached")
		}
	})
}

func TestC28_AnAnswerToARenewalOutdatesTheFailuresBeforeIt(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		c, net := connect(t, nodes)
		l := mustAcquire(t, c, "a", TTL(10*time.Second))
		net.set(says(noLeader))
		sleep(5 * time.Second)
		net.set(says(ok(`{"results":[{"name":"other","token":99}]}`)))
		<-l.Lost()
		wantText(t, l.Err(), "leaves this lease out")
	})
}

func TestC28_ASuccessThatIsNotRecordedNamesTheLatestCause(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		c, net := connect(t, nodes)
		overloaded := says(refuse(503, `{"status":503,"code":"overloaded"}`))
		time.AfterFunc(2*DefaultPatience, func() { net.set(overloaded) })
		_, _, err := c.DoOnce(t.Context(), "job", Once{For: "a"}, func(context.Context, *Lease, OnceRun) error {
			net.set(says(noLeader))
			return nil
		}, TTL(time.Hour))
		wantText(t, err, "overloaded")
	})
}

func TestARefusedDurationIsShownAsItWasGiven(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		c, _ := connect(t, nodes)
		_, err := c.Acquire(t.Context(), "a", TTL(30000), Grace(time.Second))
		wantText(t, err, "ttl_ms", "given is 30µs")
		_, err = c.Grant(t.Context(), "a", TTL(time.Second), Grace(time.Hour))
		wantText(t, err, "grace_ms", "given is 1h0m0s")
		_, err = c.Renew(t.Context(), "a", 1, 48*time.Hour)
		wantText(t, err, "ttl_ms", "given is 48h0m0s")
		if refusal, ok := errors.AsType[*Error](err); !ok || refusal.Code != CodeInvalidRequest {
			t.Errorf("got %#v", err)
		}
	})
}
