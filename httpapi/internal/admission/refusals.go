package admission

import (
	"context"
	"maps"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// RefusalsPerSecond is how many refusals a node sends without delay. Clients share that evenly.
	RefusalsPerSecond = 1000
	// refusalCredit is how far a client may be ahead of its share before its refusals wait.
	refusalCredit = 250 * time.Millisecond
	// RefusalQueue is how long a refusal waits for its turn at most. Beyond that it takes no turn, and waits
	// up to half as long again: so those that came together are not answered together.
	RefusalQueue = time.Second
)

// refusals paces the answers that cost a node no wait for its disk or its peers. Nothing else
// slows down their clients, which are back at once and would take all of the processor.
type refusals struct {
	mu    sync.Mutex           // guards what follows
	next  map[string]time.Time // of each client that was refused lately: when it has used up its turns
	swept time.Time
}

// delay is how long the client's next refusal has to wait.
func (r *refusals) delay(client string, now time.Time) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now.Sub(r.swept) > refusalCredit {
		r.swept = now
		maps.DeleteFunc(r.next, func(_ string, next time.Time) bool { return next.Before(now) })
	}
	ahead := max(0, r.next[client].Sub(now))
	if ahead > refusalCredit+RefusalQueue {
		return RefusalQueue + rand.N(RefusalQueue/2)
	}
	r.next[client] = now // so that it is counted
	turn := time.Duration(len(r.next)) * time.Second / RefusalsPerSecond
	r.next[client] = now.Add(ahead + min(turn, RefusalQueue))
	return max(0, ahead-refusalCredit)
}

// PaceRefusal holds up a refusal if its client gets very many. It gives back the request's place and
// its room for a large body first, so that valid requests don't wait for it. If it is held up,
// pause is extended to its end; pause may be nil.
func (t *Ticket) PaceRefusal(ctx context.Context, pause *ReadPause) {
	now := time.Now()
	delay := t.Control.refusals.delay(t.Client, now)
	if delay == 0 {
		return
	}
	if pause != nil {
		pause.extend(now.Add(delay))
	}
	t.Leave()
	t.Transferred()
	t.DropState()
	t.Control.delayed.passAfter(ctx, time.After(delay))
}

// A ReadPause keeps a stream from being read while refusals of its own are held up. Else
// thousands would wait at once, and their answers alone would take the processor.
type ReadPause struct {
	until atomic.Pointer[time.Time] // nil: there is no pause
}

func (p *ReadPause) extend(until time.Time) {
	for {
		old := p.until.Load()
		if old != nil && old.After(until) || p.until.CompareAndSwap(old, &until) {
			return
		}
	}
}

// Wait returns when the pause is over, or ctx has ended.
func (p *ReadPause) Wait(ctx context.Context) {
	for p.until.Load() != nil {
		until := p.until.Swap(nil) // only Wait clears it, and one goroutine calls that
		select {
		case <-time.After(time.Until(*until)):
		case <-ctx.Done():
			return
		}
	}
}
