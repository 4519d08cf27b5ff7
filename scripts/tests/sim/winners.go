package sim

import (
	"io/fs"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// A sickness makes a host fail that has just won an election. It returns when the host may seem well again.
type sickness func(h *host)

// whileLeading waits until the host's term is over. A node that is the only one that can lead may stay for ever, so it is bounded.
func whileLeading(h *host) {
	for began := time.Now(); time.Since(began) < commitBound; time.Sleep(10 * time.Millisecond) {
		if _, leads := h.leads(); !leads {
			return
		}
	}
}

func errNoDescriptor() error { return &fs.PathError{Op: "open", Path: "log", Err: syscall.EMFILE} }

func lacksDescriptors(h *host) {
	h.disk.noDescriptor.Store(true)
	defer h.disk.noDescriptor.Store(false)
	whileLeading(h)
}

func restarts(h *host) {
	h.crash()
	h.w.must(h.start())
}

func fallsSilent(h *host) {
	for _, l := range h.w.across([]*host{h}, h.w.others(h)) {
		l.dropRaft.Add(1)
		defer l.dropRaft.Add(-1)
	}
	whileLeading(h)
}

// after delays a sickness, so that the winner may be heard, or store and commit its first entries.
func (s sickness) after(delay time.Duration) sickness {
	return func(h *host) {
		time.Sleep(delay)
		s(h)
	}
}

// infect makes hosts fail after each win, and at once if they lead. cure ends that, and returns how often they failed.
func infect(s sickness, hosts ...*host) (cure func() int) {
	var failures atomic.Int32
	var running sync.WaitGroup
	for _, h := range hosts {
		fail := func() {
			failures.Add(1)
			running.Go(func() { s(h) })
			time.Sleep(time.Nanosecond) // it begins before Raft goes on
		}
		h.disk.onWin.Store(&fail)
		if _, leads := h.leads(); leads {
			fail()
		}
	}
	return func() int {
		for _, h := range hosts {
			h.disk.onWin.Store(nil)
		}
		time.Sleep(time.Nanosecond) // a win of this instant is counted
		running.Wait()
		return int(failures.Load())
	}
}

// failAfterEachWin lasts until the others have committed, or are found stuck.
func failAfterEachWin(w *world, r *rand.Rand) bool {
	h := w.leader()
	if h == nil {
		return false
	}
	all := []sickness{lacksDescriptors, restarts, fallsSilent}
	s := all[r.IntN(len(all))]
	if r.IntN(2) == 0 {
		s = s.after(between(r, 0, 100*time.Millisecond))
	}
	cure := infect(s, h)
	w.hold(between(r, time.Second, 4*time.Second))
	return cure() > 0
}
