package sim

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"fencepost/fsm"
)

// maxLateRounds bounds how long late replies keep a leader in office.
const maxLateRounds = 8

// heldReplies are Raft's replies that a link holds back.
type heldReplies struct {
	mu      sync.Mutex // guards all
	holding bool
	waiting []chan struct{} // oldest first
}

// hold returns false at once unless replies are held. Otherwise it waits until this one is released.
func (h *heldReplies) hold(ctx context.Context) (held bool) {
	h.mu.Lock()
	if !h.holding {
		h.mu.Unlock()
		return false
	}
	released := make(chan struct{})
	h.waiting = append(h.waiting, released)
	h.mu.Unlock()
	select {
	case <-released:
	case <-ctx.Done():
	}
	return true
}

func (h *heldReplies) setHolding(holding bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.holding = holding
}

func (h *heldReplies) count() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.waiting)
}

// release delivers up to so many of the oldest replies.
func (h *heldReplies) release(count int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	count = min(count, len(h.waiting))
	for _, released := range h.waiting[:count] {
		close(released)
	}
	h.waiting = h.waiting[count:]
}

// delayReplies holds back the replies that are on their way to the leader, and cuts its Raft links.
// It then delivers just enough of them to keep it in office while the others elect a successor.
// It has landed if the old leader was asked for a read after its successor had committed.
func delayReplies(w *world, _ *rand.Rand) (landed bool) {
	old := w.leader()
	if old == nil {
		return false
	}
	var held []*heldReplies
	for _, h := range w.others(old) {
		replies := &w.net.link(h.name, old.name).replies
		replies.setHolding(true)
		held = append(held, replies)
	}
	lease := w.config.LeaderLease
	time.Sleep(lease / 3) // longer than the pause between two heartbeats
	links := w.across([]*host{old}, w.others(old))
	for _, l := range links {
		l.dropRaft.Add(1)
		l.replies.setHolding(false)
	}
	time.Sleep(lease / 3)

	var reads sync.WaitGroup
	for range maxLateRounds {
		if _, leads := old.leads(); !leads {
			break
		}
		landed = w.readAtReplaced(old, &reads) || landed
		time.Sleep(lease / 20)
		slices.SortFunc(held, func(a, b *heldReplies) int { return cmp.Compare(b.count(), a.count()) })
		for _, replies := range held[:len(w.hosts)/2] {
			replies.release(1)
		}
		time.Sleep(lease * 9 / 10)
	}
	for _, l := range links {
		l.replies.release(l.replies.count())
		l.dropRaft.Add(-1)
	}
	reads.Wait()
	return landed
}

// readAtReplaced begins a read at a leader whose successor has committed more, and reports whether there is one.
func (w *world) readAtReplaced(old *host, reads *sync.WaitGroup) bool {
	replaced, successor := old.up.Load(), w.leading()
	if replaced == nil || successor == nil {
		return false
	}
	committed := successor.node.Status().Index
	if committed <= replaced.node.Status().Index {
		return false
	}
	reads.Go(func() {
		info, err := replaced.node.Read(context.Background(), false, func(*fsm.State) {})
		if err == nil && info.Index < committed {
			w.wrong.add(fmt.Sprintf("P9: %s answered a read at index %d, after its successor had committed %d", old.name, info.Index, committed))
		}
	})
	return true
}
