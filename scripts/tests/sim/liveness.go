package sim

import (
	"context"
	"fmt"
	"math/bits"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"fencepost/scripts/testkit/check"
)

const (
	// commitBound is how long a healthy, connected majority may go without a commit, counted from the
	// last time that a fault began or ended. The worst case is a leader that resigns after five
	// seconds, and is then elected again because it alone has the newest entries.
	commitBound  = 10 * time.Second
	livenessLook = 50 * time.Millisecond
	maxNodes     = 5
)

// liveness is what faults need to know of the check that a healthy majority commits.
type liveness struct {
	index atomic.Uint64 // the highest that any node has applied
	owed  atomic.Bool   // a healthy majority exists, and has not been found stuck
}

// topology has for each healthy node the set of healthy nodes that it reaches in both directions,
// itself included. Bit i stands for host i.
type topology [maxNodes]uint

func (w *world) topology() (t topology) {
	healthy := func(h *host) bool {
		return h.up.Load() != nil && !h.absent.Load() && h.disk.sound() && w.net.firewall(h.name).sound()
	}
	for i, a := range w.hosts {
		for j, b := range w.hosts[:i+1] {
			if healthy(a) && healthy(b) && (a == b || w.net.link(a.name, b.name).sound() && w.net.link(b.name, a.name).sound()) {
				t[i] |= 1 << j
				t[j] |= 1 << i
			}
		}
	}
	return t
}

// largestGroup is the greatest number of healthy nodes that all reach each other.
func (t topology) largestGroup() (size int) {
	for group := range uint(1 << maxNodes) {
		common := group
		for i, reaches := range t {
			if group&(1<<i) != 0 {
				common &= reaches
			}
		}
		if common == group {
			size = max(size, bits.OnesCount(group))
		}
	}
	return size
}

// watchLiveness checks that a healthy, connected majority commits, until end is called.
func (w *world) watchLiveness() (end func() *check.Verdict) {
	v := &check.Verdict{Name: "a healthy majority commits"}
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		var before topology
		since, underFault, stuck := time.Now(), 0, false
		for ; ctx.Err() == nil; rest(ctx, livenessLook) {
			now, committed := w.topology(), w.noteCommits()
			group := now.largestGroup()
			majority := group > len(w.hosts)/2
			if committed && majority && group < len(w.hosts) {
				underFault++
			}
			if committed || now != before {
				before, since, stuck = now, time.Now(), false
			}
			if majority && !stuck && time.Since(since) > commitBound {
				stuck = true
				v.Find("nothing was committed for %s after %s, though %d healthy nodes reach each other (%s)",
					commitBound, since.Format("15:04:05.000"), group, w.describe(now))
			}
			w.liveness.owed.Store(majority && !stuck)
		}
		v.Count("%d commits seen during a fault", underFault)
	})
	return func() *check.Verdict {
		cancel()
		wg.Wait()
		return v
	}
}

// noteCommits says whether a node has applied an entry that none had before.
func (w *world) noteCommits() (committed bool) {
	for _, h := range w.hosts {
		if p := h.up.Load(); p != nil {
			if index := p.node.Status().Index; index > w.liveness.index.Load() {
				w.liveness.index.Store(index)
				committed = true
			}
		}
	}
	return committed
}

func (w *world) describe(t topology) string {
	var nodes []string
	for i, h := range w.hosts {
		if p := h.up.Load(); p != nil {
			s := p.node.Status()
			nodes = append(nodes, fmt.Sprintf("%s reaches %05b, term %d, leader %q, index %d", h.name, t[i], s.Term, s.LeaderID, s.Index))
		}
	}
	return strings.Join(nodes, "; ")
}

// hold lets a fault last for d. One of a second or more goes on until the healthy majority has
// committed or is found stuck, so that its end rescues nobody. Shorter ones end during elections.
func (w *world) hold(d time.Duration) {
	time.Sleep(d)
	for index := w.liveness.index.Load(); d >= time.Second && w.liveness.owed.Load() && w.liveness.index.Load() == index; {
		time.Sleep(livenessLook)
	}
}
