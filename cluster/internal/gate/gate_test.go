package gate

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/fsm/fsmpb"
	"fencepost/scripts/testkit/bubble"
)

var errClosed, errTurnedAway = errors.New("closed"), errors.New("turned away")

// line is a gate of one slot, and those that wait at it in fake time.
type line struct {
	t    *testing.T
	gate *Gate
	in   chan string // who has the slot
}

func newLine(t *testing.T) *line {
	l := &line{t: t, gate: New(1), in: make(chan string, 4096)}
	if err := l.gate.Enter(t.Context(), Write, time.Second); err != nil {
		t.Fatal(err)
	}
	return l
}

// wait puts somebody at the end of its class's queue.
func (l *line) wait(who string, c Class) {
	go func() {
		if err := l.gate.Enter(l.t.Context(), c, time.Hour); err == nil {
			l.in <- who
		}
	}()
	synctest.Wait()
}

// next is who gets the slot when it is given back.
func (l *line) next() string {
	l.t.Helper()
	l.gate.Leave()
	synctest.Wait()
	if len(l.in) != 1 {
		l.t.Fatalf("%d went in for one slot", len(l.in))
	}
	return <-l.in
}

// Renewals go ahead of everything, then releases, Advance, writes, acquisitions;
// within a class it is first come, first served.
func TestP7_GateAdmitsByClass(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l := newLine(t)
		for _, who := range []struct {
			name  string
			class Class
		}{
			{"acquire1", Acquire}, {"write1", Write}, {"acquire2", Acquire}, {"advance", Advance},
			{"release1", Ending}, {"renew", Leader}, {"write2", Write}, {"release2", Ending},
		} {
			l.wait(who.name, who.class)
		}
		var got []string
		for range 8 {
			got = append(got, l.next())
		}
		want := []string{"renew", "release1", "release2", "advance", "write1", "write2", "acquire1", "acquire2"}
		if !slices.Equal(got, want) {
			t.Fatalf("got  %v\nwant %v", got, want)
		}
	})
}

func TestP7_ClassesOfCommands(t *testing.T) {
	for want, commands := range map[Class][]*fsmpb.Command{
		Leader: {
			{Op: &fsmpb.Command_Renew{}}, {Op: &fsmpb.Command_Tick{}}, {Op: &fsmpb.Command_SetNode{}}, {Op: &fsmpb.Command_RemoveNode{}},
		},
		Ending:  {{Op: &fsmpb.Command_Release{}}},
		Advance: {{Op: &fsmpb.Command_Advance{}}},
		Write:   {{Op: &fsmpb.Command_Write{}}},
		Acquire: {{Op: &fsmpb.Command_Acquire{}}, {}},
	} {
		for _, c := range commands {
			if got := ClassOf(c); got != want {
				t.Errorf("%T: class %d, want %d", c.Op, got, want)
			}
		}
	}
}

// With all slots taken by writes and 500 acquisitions waiting, a renewal is the
// next to go in.
func TestP7_RenewalOvertakesWhatWaits(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		g := New(Slots)
		for i := range Slots {
			if err := g.Enter(t.Context(), Write, time.Nanosecond); err != nil {
				t.Fatalf("write %d waited below the bound: %v", i, err)
			}
		}
		var acquisitions atomic.Int64
		renewed := make(chan int64, 1)
		for range 500 {
			go func() {
				if g.Enter(t.Context(), Acquire, time.Hour) == nil {
					acquisitions.Add(1)
				}
			}()
		}
		synctest.Wait()
		go func() {
			if g.Enter(t.Context(), Leader, time.Hour) == nil {
				renewed <- acquisitions.Load()
			}
		}()
		synctest.Wait()
		g.Leave()
		synctest.Wait()
		select {
		case before := <-renewed:
			if before != 0 {
				t.Fatalf("%d acquisitions went in before the renewal", before)
			}
		default:
			t.Fatal("the slot did not go to the renewal")
		}
		g.Close(errClosed)
	})
}

// However steady the stream of a higher class, the lowest that waits gets every
// sixteenth slot, and where several wait below it, each gets its turn.
func TestGateStarvesNoClass(t *testing.T) {
	for _, lower := range [][]Class{{Acquire}, {Write}, {Write, Acquire}, {Ending, Advance, Write, Acquire}} {
		bubble.Test(t, func(t *testing.T) {
			l := newLine(t)
			const rounds = 3
			for range rounds * lowerClassEvery * int(classes) {
				l.wait("above", Leader)
			}
			for range rounds {
				for _, c := range lower {
					l.wait(fmt.Sprint(c), c)
				}
			}
			want := slices.Clone(lower)
			slices.Reverse(want) // the lowest first
			for range rounds {
				for _, c := range want {
					for range lowerClassEvery - 1 {
						if got := l.next(); got != "above" {
							t.Fatalf("class %s went in before its turn", got)
						}
					}
					if got := l.next(); got != fmt.Sprint(c) {
						t.Fatalf("the sixteenth slot went to %s, want class %d of %v", got, c, lower)
					}
				}
			}
			l.gate.Close(errClosed)
		})
	}
}

// P10: whoever comes out without a slot has handed nothing over, and the error
// says so: it is none that means an unknown outcome.
func TestP10_GateErrorsAreDefinite(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l := newLine(t)
		began := time.Now()
		err := l.gate.Enter(t.Context(), Write, 2*time.Second)
		if !errors.Is(err, ErrOverloaded) || time.Since(began) != 2*time.Second {
			t.Errorf("beyond the bound: %v after %s", err, time.Since(began))
		}
		for _, early := range []bool{true, false} {
			ctx, cancel := context.WithCancel(t.Context())
			got := make(chan error, 1)
			if early {
				cancel()
			}
			go func() { got <- l.gate.Enter(ctx, Write, time.Hour) }()
			synctest.Wait()
			cancel()
			if err := <-got; !errors.Is(err, ErrOverloaded) || errors.Is(err, context.Canceled) {
				t.Errorf("cancelled (before: %v): %v", early, err)
			}
		}
		ended := make(chan error, 2)
		for _, end := range []func(){func() { l.gate.FailWaiters(errTurnedAway) }, func() { l.gate.Close(errClosed) }} {
			for _, c := range []Class{Leader, Acquire} {
				go func() { ended <- l.gate.Enter(t.Context(), c, time.Hour) }()
			}
			synctest.Wait()
			end()
			first, second := <-ended, <-ended
			if first != second || first != errTurnedAway && first != errClosed {
				t.Errorf("turned away: %v, %v", first, second)
			}
		}
		l.gate.Leave()
		if err := l.gate.Enter(t.Context(), Leader, time.Hour); err != errClosed {
			t.Errorf("after it was closed, with a free slot: %v", err)
		}
	})
}

// Whatever waits end how and when, no slot is lost and none is made.
func TestGateLosesNoSlot(t *testing.T) {
	const slots, clients, rounds = 4, 64, 300
	g := New(slots)
	var inside, admitted, refused atomic.Int64
	var wg sync.WaitGroup
	for client := range clients {
		wg.Go(func() {
			random := rand.New(rand.NewPCG(1, uint64(client)))
			for range rounds {
				ctx, cancel := context.WithCancel(context.Background())
				left := make(chan struct{})
				if random.IntN(2) == 0 {
					go func() { cancel(); close(left) }()
				} else {
					close(left)
				}
				bound := time.Hour
				if random.IntN(4) == 0 {
					bound = time.Duration(random.IntN(20)) * time.Microsecond
				}
				if g.Enter(ctx, Class(random.IntN(int(classes))), bound) == nil {
					if now := inside.Add(1); now > slots {
						t.Errorf("%d are inside", now)
					}
					admitted.Add(1)
					for range random.IntN(8) {
						runtime.Gosched() // so that others come meanwhile, and wait
					}
					inside.Add(-1)
					g.Leave()
				} else {
					refused.Add(1)
				}
				if random.IntN(50) == 0 {
					g.FailWaiters(errTurnedAway)
				}
				cancel()
				<-left
			}
		})
	}
	wg.Wait()
	for c := range g.waiting {
		if n := g.waiting[c].Len(); n != 0 {
			t.Errorf("%d are left waiting in class %d", n, c)
		}
	}
	if g.free != slots {
		t.Errorf("%d slots are free, want %d", g.free, slots)
	}
	if admitted.Load() == 0 || refused.Load() == 0 {
		t.Errorf("%d admitted, %d refused: nothing was tried", admitted.Load(), refused.Load())
	}
}
