package admission

import (
	"context"
	"maps"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

// This file delays the refusals of clients that get very many. Such a refusal waits for neither the disk nor other
// nodes, so nothing else slows down a client that retries immediately, and it could take all of the processor.

const (
	// RefusalsPerSecond is how many refusals a node sends without delay. The clients share this rate evenly.
	RefusalsPerSecond = 1000
	// refusalCredit allows bursts. Each refusal adds some time to its client's backlog, and only the part of the
	// backlog above refusalCredit is a delay.
	refusalCredit = 250 * time.Millisecond
	// RefusalQueue is the longest delay that a backlog causes. If the delay would be longer, the backlog stops growing,
	// and the refusal waits for a random time between 1 and 1.5 times RefusalQueue. So requests that arrived together
	// are not answered together.
	RefusalQueue = time.Second
)

// A refusalLimiter limits the rate of refusals. Each refusal adds some time to its client's backlog, which shrinks as
// real time passes.
type refusalLimiter struct {
	mu          sync.Mutex           // guards what follows
	backlogEnds map[string]time.Time // for each recently refused client, the time at which its backlog will be empty
	swept       time.Time            // when the clients without a backlog were last deleted from backlogEnds
}

// delay records a refusal for the client, and returns how long to wait before sending it.
func (r *refusalLimiter) delay(client string, now time.Time) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now.Sub(r.swept) > refusalCredit {
		r.swept = now
		maps.DeleteFunc(r.backlogEnds, func(_ string, next time.Time) bool { return next.Before(now) })
	}
	backlog := max(0, r.backlogEnds[client].Sub(now))
	if backlog > refusalCredit+RefusalQueue {
		return RefusalQueue + rand.N(RefusalQueue/2)
	}
	r.backlogEnds[client] = now // so that len(r.backlogEnds) includes this client
	// With n clients, each gets 1/n of RefusalsPerSecond, so one refusal adds n/RefusalsPerSecond seconds to its
	// backlog.
	cost := time.Duration(len(r.backlogEnds)) * time.Second / RefusalsPerSecond
	r.backlogEnds[client] = now.Add(backlog + min(cost, RefusalQueue))
	return max(0, backlog-refusalCredit)
}

// PaceRefusal delays a refusal if its client gets very many. Before it waits, it frees the request's slot and memory,
// so that valid requests don't wait for them.
func (t *Ticket) PaceRefusal(ctx context.Context) { t.PaceRefusalAndPause(ctx, nil) }

// PaceRefusalAndPause is PaceRefusal for an operation of a stream. It also extends that stream's pause, unless it is
// nil, to the end of the delay.
func (t *Ticket) PaceRefusalAndPause(ctx context.Context, pause *ReadPause) {
	now := time.Now()
	delay := t.Control.refusalLimiter.delay(t.Client, now)
	if delay == 0 {
		return
	}
	if pause != nil {
		pause.extend(now.Add(delay))
	}
	t.FreeSlot()
	t.FreeTransfer()
	t.FreeState()
	t.Control.dueRefusals.passAfter(ctx, time.After(delay))
}

// A ReadPause keeps a stream from being read while refusals of its operations are being delayed. Otherwise thousands
// of refusals would wait concurrently, and sending them would take all of the processor.
type ReadPause struct {
	until atomic.Pointer[time.Time] // the end of the pause, or nil if there is no pause
}

// extend makes the pause last at least until the given time.
func (p *ReadPause) extend(until time.Time) {
	for {
		old := p.until.Load()
		if old != nil && old.After(until) {
			return
		}
		if p.until.CompareAndSwap(old, &until) {
			return
		}
	}
}

// Wait returns when the pause is over, or ctx is done. Only one goroutine may call it.
func (p *ReadPause) Wait(ctx context.Context) {
	for p.until.Load() != nil {
		until := p.until.Swap(nil) // not nil, because only Wait clears it
		select {
		case <-time.After(time.Until(*until)):
		case <-ctx.Done():
			return
		}
	}
}
