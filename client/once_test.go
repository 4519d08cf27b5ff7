package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/bubble"
)

func onceSucceeds(context.Context, *Lease, OnceRun) error { return nil }

func onceAt(length time.Duration, clock string) Once {
	now, err := time.Parse(time.DateTime, clock)
	if err != nil {
		panic(err)
	}
	return Once{Per: length, Now: func() time.Time { return now }}
}

func onceWantRan(t *testing.T, c *Client, once Once, want bool, opts ...AcquireOption) OnceRun {
	t.Helper()
	called := false
	run, ran, err := c.DoOnce(t.Context(), "job", once, func(context.Context, *Lease, OnceRun) error { called = true; return nil }, opts...)
	if err != nil || ran != want || called != want {
		t.Fatalf("%+v: ran %t, called %t, want %t; run %+v, error %v", once, ran, called, want, run, err)
	}
	return run
}

func onceWantRefused(t *testing.T, c *Client, once Once, text string, opts ...AcquireOption) {
	t.Helper()
	_, ran, err := c.DoOnce(t.Context(), "job", once, onceSucceeds, opts...)
	if ran || err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("%+v: ran %t, error %v, want %q", once, ran, err, text)
	}
}

// onceTest gives a test two machines in fake time, and the network of the first.
func onceTest(t *testing.T, f func(t *testing.T, a, b *Client, n *network)) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		a, n := connect(t, nodes)
		b, _ := connect(t, nodes)
		f(t, a, b, n)
	})
}

func TestOnceTheOthersWaitAndTakeOverAFailure(t *testing.T) {
	for _, result := range []error{nil, errors.New("failed")} {
		onceTest(t, func(t *testing.T, a, b *Client, _ *network) {
			daily, first := Once{Per: 24 * time.Hour}, make(chan error)
			go func() {
				_, _, err := a.DoOnce(t.Context(), "job", daily, func(context.Context, *Lease, OnceRun) error {
					time.Sleep(10 * time.Minute)
					return result
				}, Holder("a"), TTL(time.Hour))
				first <- err
			}()
			synctest.Wait()
			if _, _, err := b.DoOnce(t.Context(), "job", daily, onceSucceeds, Wait(0)); !errors.Is(err, ErrHeld) {
				t.Errorf("without waiting: %v", err)
			}
			run := onceWantRan(t, b, daily, result != nil, Holder("b"))
			if err := <-first; !errors.Is(err, result) || (run.Holder == "a") != (result == nil) || run.State != "done" {
				t.Errorf("the first got %v, and the second %+v", err, run)
			}
			onceWantRan(t, a, daily, false)
		})
	}
}

func TestOnceAChangedPeriod(t *testing.T) {
	onceTest(t, func(t *testing.T, c, _ *Client, _ *network) {
		const day = 24 * time.Hour
		onceWantRan(t, c, onceAt(day, "2026-01-05 03:00:00"), true)
		onceWantRan(t, c, onceAt(time.Hour, "2026-01-05 03:30:00"), false)
		onceWantRan(t, c, onceAt(time.Hour, "2026-01-05 04:00:00"), true)
		onceWantRan(t, c, onceAt(day, "2026-01-05 23:59:00"), false)
		onceWantRan(t, c, onceAt(day, "2026-01-05 23:59:55"), true)
		onceWantRan(t, c, onceAt(day, "2026-01-06 12:00:00"), false)
		onceWantRan(t, c, onceAt(7*day, "2026-01-11 12:00:00"), false)
		onceWantRan(t, c, onceAt(7*day, "2026-01-12 00:00:00"), true)
	})
}

func TestOnceARunInTheFutureIsAnError(t *testing.T) {
	onceTest(t, func(t *testing.T, a, b *Client, _ *network) {
		onceWantRan(t, a, onceAt(time.Hour, "2036-01-05 03:00:00"), true, Holder("fast"))
		onceWantRefused(t, b, onceAt(time.Hour, "2026-01-05 03:00:00"), "future: fast started it at 2036")
		onceWantRan(t, b, onceAt(time.Hour, "2036-01-05 02:59:10"), false)
	})
}

func TestOnceForValuesInAnyOrder(t *testing.T) {
	onceTest(t, func(t *testing.T, c, _ *Client, _ *network) {
		seen := map[string]bool{}
		for _, value := range []string{"A", "B", "A", "B", "9", "10", "9", "2099-01-01", "2026-01-05T03:00:00Z", "2026-01-04"} {
			onceWantRan(t, c, Once{For: value}, !seen[value])
			seen[value] = true
		}
		onceWantRan(t, c, Once{For: "2026-01-05T04:00:00+01:00"}, false)
		onceWantRan(t, c, Once{Per: time.Hour}, true)
		date := func(i int) Once {
			return Once{For: time.Date(2026, 2, 1+i, 0, 0, 0, 0, time.UTC).Format(time.DateOnly)}
		}
		for i := range maxOnceValues + 1 {
			onceWantRan(t, c, date(i), true)
		}
		onceWantRan(t, c, date(1), false)
		onceWantRefused(t, c, date(0), "can't tell")
		onceWantRan(t, c, Once{Per: time.Hour}, false)
		onceWantRan(t, c, Once{For: "A"}, true)
	})
}

func TestOnceTheLargestRecordFitsAKey(t *testing.T) {
	onceTest(t, func(t *testing.T, c, _ *Client, _ *network) {
		var full onceRecord
		for i := range maxOnceValues {
			value := fmt.Sprintf("%s%03d", strings.Repeat("<", maxOnceValueBytes-3), i)
			full = full.with(OnceRun{Value: value, Started: time.Now().Add(1), Holder: strings.Repeat("<", 256), Token: wire.MaxNumber, State: onceStarted})
		}
		turn := &OnceTurn{c: c, key: "job/once", record: full}
		err := c.Do(t.Context(), "job", func(ctx context.Context, l *Lease) error {
			attempt := full.Runs[0]
			attempt.State = onceTrying
			return turn.put(ctx, attempt, l.Guard(Held))
		})
		if err != nil {
			t.Error(err)
		}
	})
}

func TestOnceRefusesBeforeTheJobStarts(t *testing.T) {
	onceTest(t, func(t *testing.T, c, _ *Client, _ *network) {
		for text, once := range map[string]Once{
			"either": {}, "either a": {Per: time.Hour, For: "a"}, "at least": {Per: -time.Hour}, "needs a period": {For: "a", Zone: time.UTC},
			"can differ": {Per: time.Hour, Zone: time.Local}, "128": {For: strings.Repeat("a", 129)}, "UTF-8": {For: "\xff"}, "control": {For: "a\n"},
		} {
			onceWantRefused(t, c, once, text)
		}
		onceWantRefused(t, c, Once{For: "a"}, "all slots", Slots(2))
	})
}

func TestOnceLeavesAForeignKeyAlone(t *testing.T) {
	for _, tt := range []struct{ lease, value, want string }{
		{"job", "mine", "no record of runs"}, {"job", `{"a":1}`, "no record of runs"}, {"job", `{"runs":[{}]}`, "no record of runs"},
		{"other", "{}", "another lease (other)"},
	} {
		onceTest(t, func(t *testing.T, c, _ *Client, _ *network) {
			err := c.Do(t.Context(), tt.lease, func(ctx context.Context, l *Lease) error {
				_, err := c.Put(ctx, "job/once", []byte(tt.value), l.Guard(Held))
				return err
			})
			if err != nil {
				t.Fatal(err)
			}
			onceWantRefused(t, c, Once{For: "a"}, tt.want)
			if k, err := c.Get(t.Context(), "job/once"); err != nil || string(k.Value) != tt.value {
				t.Errorf("the key is %+v: %v", k, err)
			}
		})
	}
}

func TestOnceWithAllSlots(t *testing.T) {
	onceTest(t, func(t *testing.T, a, b *Client, _ *network) {
		onceWantRan(t, a, Once{For: "a"}, true, Slots(3), Take(3))
		onceWantRan(t, b, Once{For: "a"}, false, Slots(3), Take(3))
	})
}

func TestOnceFaultsAtTheEndOfTheJob(t *testing.T) {
	once := Once{For: "a"}
	finish := func(t *testing.T, c *Client, last func(context.Context, *Lease)) error {
		_, ran, err := c.DoOnce(t.Context(), "job", once, func(ctx context.Context, l *Lease, _ OnceRun) error { last(ctx, l); return nil })
		if !ran {
			t.Fatalf("it did not run: %v", err)
		}
		return err
	}
	t.Run("the lease runs out while nobody else wants it", func(t *testing.T) {
		onceTest(t, func(t *testing.T, a, b *Client, n *network) {
			var lease *Lease
			err := finish(t, a, func(_ context.Context, l *Lease) {
				lease = l
				n.set(reset)
				time.AfterFunc(15*time.Second, func() { n.set(nil) })
			})
			if err != nil || !errors.Is(lease.Err(), ErrLost) {
				t.Errorf("got %v, and the lease ended with %v", err, lease.Err())
			}
			onceWantRan(t, b, once, false)
		})
	})
	t.Run("another machine has taken over", func(t *testing.T) {
		onceTest(t, func(t *testing.T, a, b *Client, _ *network) {
			err := finish(t, a, func(ctx context.Context, l *Lease) {
				if _, err := b.Release(ctx, "job", l.Token()); err != nil {
					t.Error(err)
				}
				onceWantRan(t, b, once, true, Holder("b"))
			})
			if run := onceWantRan(t, a, once, false); !errors.Is(err, ErrNotRecorded) || !errors.Is(err, ErrStale) || run.Holder != "b" {
				t.Errorf("got %v, and the record has %+v", err, run)
			}
		})
	})
	t.Run("the job returns because its context has ended", func(t *testing.T) {
		onceTest(t, func(t *testing.T, a, b *Client, n *network) {
			if err := finish(t, a, func(ctx context.Context, _ *Lease) { n.set(reset); <-ctx.Done(); n.set(nil) }); !errors.Is(err, ErrLost) {
				t.Errorf("got %v", err)
			}
			onceWantRan(t, b, once, true)
		})
	})
	t.Run("one answer is lost", func(t *testing.T) {
		onceTest(t, func(t *testing.T, a, b *Client, n *network) {
			lost := false
			err := finish(t, a, func(context.Context, *Lease) {
				n.set(only("/once", func(w http.ResponseWriter, r *http.Request, node http.Handler) {
					lost = true
					n.set(nil)
					answerLost(w, r, node)
				}))
			})
			if err != nil || !lost {
				t.Errorf("got %v; an answer was lost: %t", err, lost)
			}
			onceWantRan(t, b, once, false)
		})
	})
	for name, f := range map[string]fault{"all answers are lost": answerLost, "all requests are lost": reset} {
		t.Run(name, func(t *testing.T) {
			onceTest(t, func(t *testing.T, a, b *Client, n *network) {
				if err := finish(t, a, func(context.Context, *Lease) { n.set(only("/once", f)) }); !errors.Is(err, ErrNotRecorded) || !errors.Is(err, ErrUnknown) {
					t.Errorf("got %v", err)
				}
				onceWantRan(t, b, once, name == "all requests are lost")
			})
		})
	}
}

func TestOnceAtMostOnceDoesNotStartOnAnUnknownOutcome(t *testing.T) {
	onceTest(t, func(t *testing.T, a, b *Client, n *network) {
		n.set(func(w http.ResponseWriter, r *http.Request, node http.Handler) {
			if r.Method == http.MethodPut {
				answerLost(w, r, node)
			}
			node.ServeHTTP(w, r)
		})
		once := Once{For: "a", AtMostOnce: true}
		onceWantRefused(t, a, once, "may count as started")
		onceWantRan(t, b, once, false)
	})
}
