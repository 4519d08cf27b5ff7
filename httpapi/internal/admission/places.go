package admission

import (
	"cmp"
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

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
	waiting []*applicant
	turn    uint64            // of whoever was admitted last
	turns   map[string]uint64 // of clients, for their next request
}

type applicant struct {
	client  string
	urgency uint64 // the lowest first,
	turn    uint64 // and then the lowest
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
	a := &applicant{client, urgency, max(p.turn, p.turns[client]), bytes, make(chan bool, 1)}
	p.turns[client] = a.turn + 1
	at, _ := slices.BinarySearchFunc(p.waiting, a, func(w, a *applicant) int {
		return cmp.Or(cmp.Compare(w.urgency, a.urgency), cmp.Compare(w.turn, a.turn), -1)
	})
	p.waiting = slices.Insert(p.waiting, at, a)
	for p.room -= bytes; p.room < 0; {
		p.decide(len(p.waiting)-1, false)
	}
	return a
}

// withdraw ends a wait. A place that came at the same moment goes to the next.
func (p *places) withdraw(a *applicant) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if i := slices.Index(p.waiting, a); i >= 0 {
		p.decide(i, false)
	} else if <-a.decided {
		p.pass()
	}
}

// leave gives a place back.
func (p *places) leave() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pass()
}

// crowded says whether anybody waits.
func (p *places) crowded() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.waiting) > 0
}

// pass hands a place to the next. The caller has the lock.
func (p *places) pass() {
	if len(p.waiting) == 0 {
		p.free++
		return
	}
	p.decide(0, true)
}

// decide ends the wait of one. The caller has the lock.
func (p *places) decide(i int, admitted bool) {
	a := p.waiting[i]
	if !admitted { // its client's later requests move up by one turn each
		for j := i + 1; j < len(p.waiting); j++ {
			if w := p.waiting[j]; w.client == a.client && w.urgency == a.urgency {
				w.turn, a.turn = a.turn, w.turn
				p.waiting[i], p.waiting[j], i = w, a, j
			}
		}
		if p.turns[a.client] == a.turn+1 {
			p.turns[a.client] = a.turn
		}
	}
	p.waiting = slices.Delete(p.waiting, i, i+1)
	p.room += a.bytes
	if admitted {
		p.turn = max(p.turn, a.turn)
	}
	if len(p.waiting) == 0 {
		clear(p.turns)
	} else if len(p.turns) > 2*len(p.waiting)+CommonPlaces {
		maps.DeleteFunc(p.turns, func(_ string, next uint64) bool { return next <= p.turn })
	}
	a.decided <- admitted
}

// await waits until the applicant has a place.
func (p *places) await(ctx context.Context, a *applicant, turnedAway func()) error {
	bound := WaitBound + rand.N(WaitBound)
	late := time.After(bound)
	select {
	case admitted := <-a.decided:
		if admitted {
			return nil
		}
		turnedAway()
		select { // who is refused at once is back at once
		case <-late:
		case <-ctx.Done():
		}
	case <-late:
		p.withdraw(a)
	case <-ctx.Done():
		p.withdraw(a)
	}
	return problem.New(wire.CodeOverloaded, "this node has too much to do: no turn within "+bound.Round(time.Millisecond).String())
}
