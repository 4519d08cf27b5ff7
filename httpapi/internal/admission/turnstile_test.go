package admission

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/scripts/testkit/herd"
)

func TestP15_RefusalsThatAreDueTogetherRunAFewAtATime(t *testing.T) {
	defer herd.OneProcessor()()
	for name, wait := range map[string]func(context.Context, *Ticket) bool{
		"no place": func(ctx context.Context, ticket *Ticket) bool {
			return ticket.Enter(ctx, Common, 0, nil, func() {}) != nil
		},
		"paced": func(ctx context.Context, ticket *Ticket) bool {
			ticket.PaceRefusal(ctx, nil)
			return ctx.Err() != nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const requests = 2000
				c := New()
				c.places[Common] = newPlaces(0)
				c.refusals.next["flood"] = time.Now().Add(time.Hour)
				ctx, disconnect := context.WithCancel(t.Context())
				refused := herd.New(requests)
				for range requests {
					go func() {
						defer refused.Ran()
						if !wait(ctx, &Ticket{Control: c, Client: "flood"}) {
							t.Error("a request did not wait")
						}
					}()
				}
				synctest.Wait()
				disconnect()
				if got := refused.MostInOneRound(); got > 4*StepItems {
					t.Errorf("%d refusals ran ahead of a heartbeat, want about %d", got, StepItems)
				}
			})
		})
	}
}

func TestP15_TransfersThatWaitForMemoryWakeAFewAtATime(t *testing.T) {
	defer herd.OneProcessor()()
	for _, event := range []string{"memory is freed", "the wait times out", "the clients disconnect"} {
		t.Run(event, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const requests = 2000
				all := newTransfers(requests)
				blocker := &transfer{all: all}
				all.take(blocker, requests)
				ctx, disconnect := context.WithCancel(t.Context())
				defer disconnect()
				woken := herd.New(requests)
				for range requests {
					go func() {
						defer woken.Ran()
						got := all.wait(ctx, &transfer{all: all}, 1)
						if want := event == "memory is freed"; got != want {
							t.Errorf("admitted: got %t, want %t", got, want)
						}
					}()
				}
				synctest.Wait()

				switch event {
				case "memory is freed":
					all.end(blocker)
				case "the clients disconnect":
					disconnect()
				}

				if got := woken.MostInOneRound(); got > 4*StepItems {
					t.Errorf("%d transfers ran ahead of a heartbeat, want about %d", got, StepItems)
				}
			})
		})
	}
}
