package admission

import (
	"cmp"
	"context"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"time"
	"unique"

	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// places admits so many requests at a time. The urgent ones go first. Among equally urgent ones,
// clients are served in turn, however many requests each has: a client's first request has the
// turn of whoever was admitted last, and each further one the turn after. Its methods may be
// called from any goroutine.
type places struct {
	mu      sync.Mutex // guards what follows
	free    int        // 0 while anybody waits
	room    int        // bytes that more waiting requests may take
	waiting []position
	turn    uint64            // of whoever was admitted last
	turns   map[string]uint64 // of clients, for their next request
}

// A position is a place in the queue. It has all that a walk along the queue compares, so that the walk
// follows no pointers: in a flood, each refusal walks past thousands, with the lock held.
type position struct {
	owner     unique.Handle[string] // the applicant's client
	urgency   uint64                // the lowest first,
	turn      uint64                // and then the lowest
	applicant *applicant
}

type applicant struct {
	client  string
	bytes   int
	decided chan bool // buffer of one: whether it was admitted
}

func newPlaces(free int) *places {
	return &places{free: free, room: waitingBytes, turns: map[string]uint64{}}
}

// tryEnter takes a place if one is free.
func (p *places) tryEnter() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.free == 0 {
		return false
	}
	p.free--
	return true
}

// apply takes a place (nil), or joins those that wait. If they take too much memory, the last in
// the order is turned away.
func (p *places) apply(client string, urgency uint64, bytes int) *applicant {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.free > 0 {
		p.free--
		return nil
	}
	a := &applicant{client, bytes, make(chan bool, 1)}
	added := position{unique.Make(client), urgency, max(p.turn, p.turns[client]), a}
	p.turns[client] = added.turn + 1
	// The final -1 puts the new request behind those with the same urgency and turn.
	at, _ := slices.BinarySearchFunc(p.waiting, added, func(w, added position) int {
		return cmp.Or(cmp.Compare(w.urgency, added.urgency), cmp.Compare(w.turn, added.turn), -1)
	})
	p.waiting = slices.Insert(p.waiting, at, added)
	for p.room -= bytes; p.room < 0; {
		p.decide(len(p.waiting)-1, false)
	}
	return a
}

// withdraw ends a wait. A place that came at the same moment goes to the next.
func (p *places) withdraw(a *applicant) {
	p.mu.Lock()
	defer p.mu.Unlock()
	i := slices.IndexFunc(p.waiting, func(w position) bool { return w.applicant == a })
	if i >= 0 {
		p.decide(i, false)
	} else if <-a.decided {
		p.handOn()
	}
}

// leave gives a place back.
func (p *places) leave() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.handOn()
}

// crowded says whether anybody waits.
func (p *places) crowded() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.waiting) > 0
}

// handOn gives a freed slot to the first queued request, or counts it as free. The caller holds the lock.
func (p *places) handOn() {
	if len(p.waiting) == 0 {
		p.free++
		return
	}
	p.decide(0, true)
}

// decide ends the wait of one. The caller has the lock.
func (p *places) decide(i int, admitted bool) {
	a := p.waiting[i].applicant
	if admitted {
		p.turn = max(p.turn, p.waiting[i].turn)
	} else {
		i = p.moveUp(i)
		if turn := p.waiting[i].turn; p.turns[a.client] == turn+1 {
			p.turns[a.client] = turn
		}
	}
	p.waiting = slices.Delete(p.waiting, i, i+1)
	p.room += a.bytes
	if len(p.waiting) == 0 {
		clear(p.turns)
	} else if len(p.turns) > 2*len(p.waiting)+CommonPlaces {
		maps.DeleteFunc(p.turns, func(_ string, next uint64) bool { return next <= p.turn })
	}
	a.decided <- admitted
}

// moveUp fills the position at index vacant, whose request is leaving the queue: each later request of the same client
// and urgency moves into the position of the one before it. It returns the index of the position that is vacant
// afterwards. The caller holds the lock.
func (p *places) moveUp(vacant int) int {
	waiting := p.waiting
	left := waiting[vacant] // the position of the request that is leaving
	for i := vacant + 1; i < len(waiting) && waiting[i].urgency == left.urgency; i++ {
		if waiting[i].owner == left.owner {
			waiting[vacant].applicant = waiting[i].applicant
			vacant = i
		}
	}
	return vacant
}

// await waits until the applicant has a place. If it gets none, it passes the turnstile before it is refused.
func (p *places) await(ctx context.Context, a *applicant, refusals Turnstile, turnedAway func()) error {
	bound := WaitBound + rand.N(WaitBound)
	timeout := time.After(bound)
	select {
	case admitted := <-a.decided:
		if admitted {
			return nil
		}
		turnedAway()
		// Delay the refusal until the timeout, because the client would retry immediately.
		refusals.passAfter(ctx, timeout)
	case <-timeout:
		turnedAway()
		p.withdrawInTurn(a, refusals)
	case <-ctx.Done():
		turnedAway()
		p.withdrawInTurn(a, refusals)
	}
	return problem.New(wire.CodeOverloaded, "this node has too much to do: no turn within "+bound.Round(time.Millisecond).String())
}

// withdrawInTurn passes the turnstile before it withdraws, because a withdrawal walks the whole queue, and
// thousands can be due together. If it gets a place while it is parked, it passes that on first.
func (p *places) withdrawInTurn(a *applicant, refusals Turnstile) {
	select {
	case refusals <- struct{}{}:
		runtime.Gosched()
		<-refusals
		p.withdraw(a)
	case admitted := <-a.decided:
		if admitted {
			p.leave()
		}
		refusals.Pass()
	}
}
