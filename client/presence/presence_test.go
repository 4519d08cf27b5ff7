package presence

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"fencepost/client"
)

func TestMembersComeAndGo(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		observer, c := w.connect(), w.connect().Client
		seen := observe(t, observer.Client)
		sleep(time.Second)
		leave := join(t, c, "b", client.Slots(3), client.Take(2), client.Wait(0))
		sleep(time.Second)
		join(t, c, "", client.Holder("a"))
		sleep(time.Second)
		join(t, c, "b")
		sleep(time.Second)
		_, err := c.Grant(t.Context(), "api/presence", client.Slots(1000), client.Holder("curl"), client.TTL(5*time.Second))
		check(t, err)
		for _, other := range []string{"api2", "api/eu", "api/presence"} {
			background(t, func(ctx context.Context) error { return Join(ctx, c, other, "stranger") })
		}
		sleep(time.Second)
		late := observe(t, c)
		sleep(time.Minute)
		leave()
		sleep(time.Millisecond)

		seen.want(t, "[] [b] [a b] [a b b] [a b b curl] [a b b] [a b]")
		late.want(t, "[a b b curl] [a b b] [a b]")
		if reads := observer.count("/presence"); reads != 1 {
			t.Errorf("read the list %d times, want once", reads)
		}
	})
}

func TestAMemberThatJoinsAgainIsListedOnceAndNeverMissing(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		member := w.connect(client.WithMargin(50 * time.Second))
		background(t, func(ctx context.Context) error {
			return Join(client.WithIdempotencyKey(ctx, "for-one-call"), member.Client, "api", "a", client.TTL(time.Minute))
		})
		join(t, w.connect().Client, "b")
		sleep(time.Second)
		seen := observe(t, w.connect().Client)
		for range 3 {
			sleep(time.Second)
			before := seen.last().Members[0]
			member.set(broken)
			sleep(20 * time.Second)
			member.set(healthy)
			sleep(time.Second)

			lease, err := member.GetLease(t.Context(), "api/presence")
			check(t, err)
			if after := seen.last().Members[0]; after.Token <= before.Token || len(lease.Holders) != 2 {
				t.Fatalf("%v became %v, and the lease has %d holders", before, after, len(lease.Holders))
			}
		}
		seen.want(t, "[a b]")
	})
}

func TestTheLargestGroupIsBackWithinTwoSeconds(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		members := w.connect(client.WithMargin(30 * time.Second))
		for i := range MaxMembers {
			join(t, members.Client, strconv.Itoa(i), client.TTL(time.Minute))
			sleep(0)
		}
		seen := observe(t, w.connect().Client)
		sleep(time.Second)
		before := seen.last()

		members.set(broken)
		sleep(40 * time.Second)
		members.set(healthy)
		sleep(2 * time.Second)
		seen.wantAlways(t, values(before)...)
		rejoined := 0
		for i, m := range seen.last().Members {
			if m.Token > before.Members[i].Token {
				rejoined++
			}
		}
		if rejoined != MaxMembers {
			t.Errorf("%d of %d members have joined again", rejoined, MaxMembers)
		}
	})
}

func TestAMemberReturnsAfterAnyLoss(t *testing.T) {
	for name, opts := range map[string][]client.Option{
		"default": nil, "without retries": {client.WithoutRetry()}, "connect timeout": {client.WithConnectTimeout(time.Second)},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				member, other := w.connect(opts...), w.connect()
				member.set(broken)
				join(t, member.Client, "a", client.Grace(time.Minute))
				seen := observe(t, other.Client)
				for _, f := range []fault{broken, silent} {
					member.set(f)
					sleep(15 * time.Minute)
					member.set(broken) // ends the silent connections
					member.set(healthy)
					sleep(30 * time.Second)
					if got := text(seen.last()); got != "[a]" {
						t.Fatalf("after fault %d: got %s", f, got)
					}
				}
				seen.take()
				_, err := other.Release(t.Context(), "api/presence", seen.last().Members[0].Token)
				check(t, err)
				sleep(5 * time.Second)
				seen.want(t, "[a] [] [a]")

				member.set(broken)
				sleep(11 * time.Second)
				member.set(healthy)
				sleep(2 * time.Second) // no grace keeps it out
				seen.want(t, "[a] [] [a]")
			})
		})
	}
}

func TestAMemberWaitsForAPlace(t *testing.T) {
	for _, taken := range []uint64{1, slots} {
		inWorld(t, func(t *testing.T, w *world) {
			member := w.connect()
			all, err := w.connect().Acquire(t.Context(), "api/presence", client.Slots(taken), client.Take(taken), client.Holder("all"))
			check(t, err)
			join(t, member.Client, "a")
			seen := observe(t, w.connect().Client)
			sleep(time.Minute)
			check(t, all.Release(t.Context()))
			sleep(time.Millisecond)
			if got, asked := text(seen.last()), member.count("/acquire"); got != "[a]" || asked > 5 {
				t.Errorf("got %s after %d requests", got, asked)
			}
		})
	}
}

func TestAMemberBehindAWaiterWithOtherSlotsSaysSo(t *testing.T) {
	var logged bytes.Buffer
	log.SetOutput(&logged) // where slog.Default writes
	defer log.SetOutput(os.Stderr)
	inWorld(t, func(t *testing.T, w *world) {
		join(t, w.connect().Client, "a")
		sleep(time.Second)
		waiter := w.connect()
		background(t, func(ctx context.Context) error {
			_, _ = waiter.Acquire(ctx, "api/presence", client.Wait(time.Minute)) // it only blocks the queue
			return nil
		})
		sleep(time.Second)
		join(t, w.connect().Client, "b")
		sleep(time.Second)
	})
	if !strings.Contains(logged.String(), "a waiter may have asked for another number of slots") {
		t.Errorf("got the log %q", &logged)
	}
}

func TestAListStopsBeingCurrentInTime(t *testing.T) {
	for f, limit := range map[fault]time.Duration{broken: 10 * time.Second, silent: 30 * time.Second} {
		inWorld(t, func(t *testing.T, w *world) {
			observer, c := w.connect(client.WithAttemptTimeout(time.Minute)), w.connect().Client
			leave := join(t, c, "a")
			sleep(time.Second)
			seen := observe(t, observer.Client)
			sleep(time.Millisecond) // the silence begins just after a message
			observer.set(f)
			sleep(limit)
			seen.want(t, "[a] [a]?")

			leave()
			join(t, c, "b")
			sleep(time.Hour)
			observer.set(healthy)
			sleep(10 * time.Minute)
			seen.want(t, "[a]? [b]")
		})
	}
}

func TestAShortBreakGoesUnnoticed(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		observer := w.connect()
		seen := observe(t, observer.Client)
		for _, value := range []string{"a", "b"} {
			sleep(time.Minute)
			observer.set(broken)
			join(t, w.connect().Client, value)
			sleep(3 * time.Second)
			observer.set(healthy)
		}
		sleep(time.Minute)
		seen.want(t, "[] [a] [a b]")
		if reads := observer.count("/presence"); reads != 1 {
			t.Errorf("read the list %d times, want once", reads)
		}
	})
}

func TestAListFollowsAClusterThatStartsAgainEmpty(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		observer := w.connect()
		seen := observe(t, observer.Client)
		sleep(time.Second)
		join(t, w.connect().Client, "a")
		sleep(time.Second)
		oldToken := seen.last().Members[0].Token

		observer.set(broken)
		w.startEmpty("c2")
		join(t, w.connect().Client, "b")
		sleep(time.Second)
		observer.set(healthy)
		sleep(time.Minute)

		if got := text(seen.last()); got != "[a b]" {
			t.Fatalf("got %s, want [a b]", got)
		}
		if got := seen.last().Members[1].Token; got != oldToken {
			t.Errorf("b has the token %d, so a's old one, %d, was not issued again", got, oldToken)
		}
		if reads := observer.count("/presence"); reads != 2 {
			t.Errorf("read the list %d times, want once in each cluster", reads)
		}
	})
}

func TestAWatchThatBeginsInAnOutageSaysSo(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		join(t, w.connect().Client, "a")
		observer := w.connect()
		observer.set(broken)
		seen := observe(t, observer.Client)
		sleep(10 * time.Second)
		observer.set(healthy)
		sleep(time.Second)
		seen.want(t, "[]? [a]")
	})
}

func TestASlowReaderGetsTheNewestList(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		c := w.connect().Client
		var got []string
		for view, err := range Watch(t.Context(), c, "api") {
			check(t, err)
			got = append(got, text(view))
			if len(got) == 2 {
				break
			}
			for i := range 100 {
				leave := join(t, c, strconv.Itoa(i))
				sleep(time.Second)
				leave()
			}
			join(t, c, "last")
			sleep(time.Second)
		}
		if want := []string{"[]", "[last]"}; !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}

func TestAnEventFromBeforeTheReadBringsNobodyBack(t *testing.T) {
	r := newRoster()
	r.replace(&client.LeaseStatus{LastToken: 7})
	r.apply(&client.Event{Event: client.EventData{Kind: client.EventGranted, Holder: "has left", Token: 7}})
	r.apply(&client.Event{Event: client.EventData{Kind: client.EventGranted, Holder: "new", Token: 9}})
	if view, _, _ := r.view(); text(view) != "[new]" {
		t.Errorf("got %s", text(view))
	}
}

func TestAnIdleGroupSendsNoMoreThanAWatchAndAHolder(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		observer := w.connect()
		member := w.connect()
		watcher := w.connect()
		holder := w.connect()
		observe(t, observer.Client)
		join(t, member.Client, "a")
		background(t, func(ctx context.Context) error {
			for range watcher.Watch(ctx, client.Watch{Prefix: "other"}) {
			}
			return nil
		})
		_, err := holder.Acquire(t.Context(), "other")
		check(t, err)
		sleep(time.Hour)

		// The observer has read the list once. Timers have jitter.
		if got, want := observer.count(""), watcher.count("")+1; got > want+want/20 {
			t.Errorf("an observer sent %d requests, and a watch %d", got, want-1)
		}
		if got, want := member.count(""), holder.count(""); got > want+want/20 {
			t.Errorf("a member sent %d requests, and a holder %d", got, want)
		}
	})
}

func TestRefusalsThatMayPassAreRetried(t *testing.T) {
	for status, body := range map[int]string{429: `{"code":"limit_reached"}`, 403: "from a proxy", 404: "from a proxy"} {
		inWorld(t, func(t *testing.T, w *world) {
			p := w.connect()
			p.setIntercept(func(r *http.Request) *http.Response {
				header := http.Header{"Content-Type": {"application/problem+json"}}
				return &http.Response{StatusCode: status, Header: header, Body: io.NopCloser(strings.NewReader(body)), Request: r}
			})
			join(t, p.Client, "a")
			seen := observe(t, p.Client)
			sleep(50 * time.Second)
			p.setIntercept(nil)
			sleep(5 * time.Second)
			if got := text(seen.last()); got != "[a]" || p.count("") > 500 {
				t.Errorf("after %d: got %s, with %d requests", status, got, p.count(""))
			}
		})
	}
}

func TestErrorsThatNoRetryCanCure(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		c, closed := w.connect().Client, w.connect().Client
		time.AfterFunc(time.Second, func() { closed.Close() })
		for want, err := range map[string]error{
			"must not be nil":   Join(ctx, nil, "api", "a"),
			"must not be empty": Join(ctx, c, "", "a"),
			"invalid_request":   Join(ctx, c, "api/", "a"),
			"TTL":               Join(ctx, c, "api", "a", client.TTL(0)),
			"too_large":         Join(ctx, c, "api", strings.Repeat("a", 4096)),
			"margin must be":    Join(ctx, w.connect(client.WithMargin(time.Hour)).Client, "api", "a"),
			"closed":            Join(ctx, closed, "api", strings.Repeat("a", 4000)),
			"group api/:":       lastError(ctx, c, "api/"),
			"name must not be":  lastError(ctx, c, ""),
		} {
			if err == nil || !strings.Contains(err.Error(), want) || ctx.Err() != nil {
				t.Errorf("got %v, want %q at once", err, want)
			}
		}
		if held, _ := w.cluster.Held(); held != 0 {
			t.Errorf("%d leases are left", held)
		}
		if err := lastError(ctx, c, "api"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("at the end of its context, Watch yielded %v", err)
		}
	})
}

func lastError(ctx context.Context, c *client.Client, group string) (last error) {
	for _, last = range Watch(ctx, c, group) {
	}
	return last
}
