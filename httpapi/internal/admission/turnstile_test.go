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
			return ticket.AwaitSlot(ctx, Common, 0, nil, func() {}) != nil
		},
		"paced": func(ctx context.Context, ticket *Ticket) bool {
			ticket.PaceRefusal(ctx)
			return ctx.Err() != nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const requests = 2000
				c := New()
				c.slots[Common] = newSlotPool(0)
				c.refusalLimiter.backlogEnds["flood"] = time.Now().Add(time.Hour)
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
				if got := refused.MostInOneRound(); got > StepItems {
					t.Errorf("%d refusals ran ahead of a heartbeat, want at most %d", got, StepItems)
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
				budget := newTransfers(requests)
				blocker := &transfer{budget: budget}
				budget.take(blocker, requests)
				ctx, disconnect := context.WithCancel(t.Context())
				defer disconnect()
				woken := herd.New(requests)
				for range requests {
					go func() {
						defer woken.Ran()
						got := budget.wait(ctx, &transfer{budget: budget}, 1)
						if want := event == "memory is freed"; got != want {
							t.Errorf("admitted: got %t, want %t", got, want)
						}
					}()
				}
				synctest.Wait()

				switch event {
				case "memory is freed":
					budget.end(blocker)
				case "the clients disconnect":
					disconnect()
				}

				if got := woken.MostInOneRound(); got > StepItems {
					t.Errorf("%d transfers ran ahead of a heartbeat, want at most %d", got, StepItems)
				}
			})
		})
	}
}

func TestP15_ATimedOutRequestWithdrawsInItsTurnAndKeepsNoPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const requests = 10
		p := newSlotPool(0)
		refusals := NewTurnstile(1)
		refusals <- struct{}{} // another refusal has the turn
		results := make(chan error, requests)
		for range requests {
			a := p.takeOrQueue("flood", 0, queuedOverheadBytes)
			go func() { results <- p.await(t.Context(), a, refusals, func() {}) }()
		}

		time.Sleep(2 * WaitBound)
		synctest.Wait()
		if got := len(p.waiting); got != requests {
			t.Errorf("%d requests withdrew before their turn", requests-got)
		}

		p.release()
		synctest.Wait()
		if p.free != 1 || p.room != queueBudgetBytes {
			t.Errorf("%d places and %d bytes are free, want 1 and %d", p.free, p.room, queueBudgetBytes)
		}

		<-refusals
		for range requests {
			if <-results == nil {
				t.Error("a request was admitted after its timeout")
			}
		}
	})
}

// blockRefusals takes every turn of the delayed refusals, as a flood does, until unblock is called.
func blockRefusals(c *Control) (unblock func()) {
	for range cap(c.dueRefusals) {
		c.dueRefusals <- struct{}{}
	}
	return func() {
		for range cap(c.dueRefusals) {
			<-c.dueRefusals
		}
	}
}

func TestP15_ARequestDropsItsBodyBeforeItWaitsToBeRefused(t *testing.T) {
	for name, patience := range map[string]time.Duration{"timed out": time.Hour, "disconnected": WaitBound / 2} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := New()
				c.slots[Common] = newSlotPool(0)
				defer blockRefusals(c)()
				ctx, cancel := context.WithTimeout(t.Context(), patience)
				defer cancel()
				dropped := false
				ticket := &Ticket{Control: c, Client: "flood"}
				go ticket.AwaitSlot(ctx, Common, SmallBytes, nil, func() { dropped = true })

				time.Sleep(2 * WaitBound)
				synctest.Wait()

				if !dropped {
					t.Error("the request still holds its body")
				}
			})
		})
	}
}

func TestP7_ATimedOutRenewalOrReleaseDoesNotWaitBehindOtherRefusals(t *testing.T) {
	for name, request := range map[string]struct {
		class Class
		bytes int
	}{"renewal": {Renewal, 0}, "batch": {Batch, HeavyBytes}, "release": {Ending, 0}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := New()
				c.slots[request.class] = newSlotPool(0)
				defer blockRefusals(c)()
				refusal := make(chan error, 1)
				go func() {
					ticket := &Ticket{Control: c, Client: "holder"}
					refusal <- ticket.AwaitSlot(t.Context(), request.class, request.bytes, func() uint64 { return 0 }, func() {})
				}()

				time.Sleep(2 * WaitBound)
				synctest.Wait()

				if len(refusal) == 0 || <-refusal == nil {
					t.Error("the holder was not refused in time to try again")
				}
			})
		})
	}
}
