package forward

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"fencepost/cluster"
)

const (
	// detourWait is how long requests wait for a search, counted from its start. A node that reaches
	// nobody must not keep its clients from trying another one.
	detourWait = 300 * time.Millisecond
	// detourPause is the time between two searches, or two checks of the hop that is in use.
	detourPause = 250 * time.Millisecond
	// directPause is the same while the leader that Raft knows answers.
	directPause = time.Second
	// detourIdle is how long they go on after the last request that needed them.
	detourIdle = 10 * time.Second
)

// A hop is where a node sends what only the leader can answer. The zero value is nowhere.
type hop struct {
	url    string // of the leader, or of a peer that relays to it
	leader string // URL

	// clockMS is the cluster clock at clockAt. Zero: this node's own reading is current.
	clockMS uint64
	clockAt time.Time
}

func directHop(leader string) hop { return hop{url: leader, leader: leader} }

func (h hop) relayed() bool { return h.url != h.leader }

// detours finds a way to the leader if Raft knows none, or if the leader's API can't be reached.
// It works only while requests need it. Its methods may be called from any goroutine.
//
// A detour decides nothing. A node that is wrongly taken for the leader refuses the request.
type detours struct {
	probes *probes // nil: there are no detours
	log    hclog.Logger
	found  atomic.Pointer[hop] // nil: none
	wg     sync.WaitGroup

	mu        sync.Mutex         // guards what follows
	needed    time.Time          // when a request last did
	interrupt context.CancelFunc // ends the current round; nil: no goroutine runs
	search    *search            // nil: no request has lacked a hop since one last worked
	closed    bool
}

// search is what requests without a hop wait for.
type search struct {
	until time.Time
	done  chan struct{} // closed after its first round
}

// next is the hop for a request now.
func (d *detours) next(s cluster.Status) hop {
	found := d.found.Load()
	if found == nil || s.Removed || s.LeaderURL != "" && (!found.relayed() || found.leader != s.LeaderURL) {
		return directHop(s.LeaderURL)
	}
	return *found
}

// await is for a request that has no hop, or whose hop has failed. It waits briefly for a search.
func (d *detours) await(ctx context.Context) {
	d.mu.Lock()
	if d.probes == nil || d.closed {
		d.mu.Unlock()
		return
	}
	if d.search == nil {
		d.search = &search{time.Now().Add(detourWait), make(chan struct{})}
		if d.interrupt != nil {
			d.interrupt()
		}
	}
	s := d.search
	d.start()
	d.mu.Unlock()
	ctx, cancel := context.WithDeadline(ctx, s.until)
	defer cancel()
	select {
	case <-s.done:
	case <-ctx.Done():
	}
}

// keepChecking has the hop in use checked for a while. One that drops packets fails no request by itself.
func (d *detours) keepChecking() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.probes != nil && !d.closed {
		d.start()
	}
}

// start notes the need, and starts the goroutine unless it runs. The caller has the lock.
func (d *detours) start() {
	if d.needed = time.Now(); d.interrupt != nil {
		return
	}
	d.interrupt = func() {}
	d.wg.Go(func() {
		for d.round() {
		}
	})
}

// round checks or searches once, and pauses. False: nobody needs more.
func (d *detours) round() bool {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	d.mu.Lock()
	if d.closed || time.Since(d.needed) > detourIdle {
		d.interrupt, d.search = nil, nil
		d.found.Store(nil)
		d.mu.Unlock()
		return false
	}
	d.interrupt = cancel
	waiting := d.search
	d.mu.Unlock()

	status := d.probes.node.Status()
	before := d.next(status)
	found := d.probes.find(ctx, status, before, waiting != nil)
	if ctx.Err() != nil {
		return true
	}
	rest := detourPause
	switch {
	case found.url == "":
		d.found.Store(nil)
	case status.LeaderURL != "" && !found.relayed():
		// Not kept: requests must not stay with a leader that Raft has lost.
		d.found.Store(nil)
		rest = directPause
	default:
		if d.found.Store(&found); found.url != before.url && found.url != d.probes.node.Status().LeaderURL {
			d.log.Info("forwarding by a detour", "leader", found.leader, "through", found.url)
		}
	}
	d.wake(waiting, found.url != "")
	select {
	case <-time.After(rest):
	case <-ctx.Done():
	}
	return true
}

// wake ends the wait for a search. After one that has failed, requests don't wait for the next ones.
func (d *detours) wake(waiting *search, found bool) {
	if waiting == nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	select {
	case <-waiting.done:
	default:
		close(waiting.done)
	}
	if found {
		d.search = nil
	}
}

// close ends the goroutine, and waits for it.
func (d *detours) close() {
	d.mu.Lock()
	if d.closed = true; d.interrupt != nil {
		d.interrupt()
	}
	d.mu.Unlock()
	d.wg.Wait()
}
