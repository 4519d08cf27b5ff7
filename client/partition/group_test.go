package partition

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"fencepost/client"
)

func wantRefused(t *testing.T, k *testWorker, text string) {
	t.Helper()
	sleep(time.Second)
	if k.running() || !errors.Is(k.err, ErrLayout) || !strings.Contains(k.err.Error(), text) {
		t.Fatalf("got %v, want ErrLayout with %q", k.err, text)
	}
}

func TestAnotherCountIsRefusedAndMovesNothing(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		a := w.start(4, idle)
		w.wantEven(time.Second, 4, a)
		wantRefused(t, w.start(5, idle), "the group has 4 partitions, not 5")
		if started, _ := w.owners.counts(); started != 4 {
			t.Errorf("%d calls, want 4", started)
		}
		a.stop()
		sleep(time.Hour)
		wantRefused(t, w.start(3, idle), "SetCount")
	})
}

func TestOfWorkersThatStartTogetherOnlyOneCountWins(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		workers := map[int]*testWorker{}
		for count := 1; count <= 6; count++ {
			workers[count] = w.start(count, idle)
		}
		sleep(time.Second)
		for count, k := range workers {
			if !k.running() {
				wantRefused(t, k, "partitions, not")
				delete(workers, count)
			}
		}
		if len(workers) != 1 {
			t.Fatalf("%d workers run, want 1", len(workers))
		}
		for count, k := range workers {
			w.wantEven(0, count, k)
			if started, _ := w.owners.counts(); started != count {
				t.Errorf("%d calls, want %d", started, count)
			}
		}
	})
}

func TestAnotherAlgorithmOrAForeignKeyIsRefused(t *testing.T) {
	for value, want := range map[string]string{`{"partitions":4,"algorithm":2}`: "version 2", `hello`: "not written by", `{}`: "not written by"} {
		inWorld(t, func(t *testing.T, w *world) {
			c, _ := w.connect()
			if err := c.Do(t.Context(), "g/members", func(ctx context.Context, l *client.Lease) error {
				_, err := c.Put(ctx, "g/layout", []byte(value), l.Guard(client.Held))
				return err
			}); err != nil {
				t.Fatal(err)
			}
			wantRefused(t, w.start(4, idle), want)
		})
	}
}

func TestTheCountChangesOnlyWhileNobodyWorks(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		c, _ := w.connect()
		a := w.start(4, func(ctx context.Context, p *Partition) error {
			idle(ctx, p)
			time.Sleep(5 * time.Second)
			return nil
		})
		w.wantEven(time.Second, 4, a)
		for _, when := range []string{"beside a member", "while it finishes"} {
			if err := SetCount(t.Context(), c, "g", 8); !errors.Is(err, client.ErrHeld) {
				t.Errorf("%s: got %v, want ErrHeld", when, err)
			}
			a.cancel()
			sleep(time.Second)
		}
		a.stop()
		if err := SetCount(t.Context(), c, "g", 8); err != nil {
			t.Fatal(err)
		}
		wantRefused(t, w.start(4, idle), "has 8 partitions")
		w.wantEven(time.Second, 8, w.start(8, idle))
	})
}

func TestAWorkerThatMissedAChangeOfTheCountIsRefusedWhenItReturns(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		c, _ := w.connect()
		a := w.start(4, idle)
		w.wantEven(time.Second, 4, a)
		a.cut("/")
		sleep(11 * time.Second)
		if err := SetCount(t.Context(), c, "g", 8); err != nil {
			t.Fatal(err)
		}
		a.heal()
		sleep(5 * time.Second)
		wantRefused(t, a, "has 8 partitions")
		if started, _ := w.owners.counts(); started != 4 {
			t.Errorf("%d calls, want the first 4", started)
		}
	})
}
