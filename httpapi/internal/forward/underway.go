package forward

import (
	"context"
	"sync"
	"time"
)

// LeaderCheckInterval is how often a node with forwarded requests in flight checks whether the leader has changed.
const LeaderCheckInterval = 50 * time.Millisecond

// anyLeader is used in place of a URL for requests that must continue when the leader changes.
const anyLeader = "*"

// inFlight tracks forwarded requests, and cancels those that were sent to a node which is no longer the leader, or the
// relay to it. Otherwise a leader that hangs or is cut off would keep a client from reaching the next leader, and the
// client's lease could expire meanwhile.
//
// Thousands of requests may be in flight for minutes. So they all share one timer, which runs only while there are
// any. The methods are safe for concurrent use.
type inFlight struct {
	leader func() string // returns the URL of the leader, or of the relay to it; called without holding mu

	mu     sync.Mutex                    // guards the fields below
	calls  map[string]map[*call]struct{} // the requests in flight, by the URL that they were sent to
	timer  *time.Timer                   // runs check while there are calls; nil until the first call is added
	closed bool                          // whether close has been called
}

// call is one request in flight.
type call struct{ cancel context.CancelFunc }

func newInFlight(leader func() string) *inFlight {
	return &inFlight{leader: leader, calls: map[string]map[*call]struct{}{}}
}

// add registers a request that was sent to the URL leader. If the leader changes before the caller has called done,
// cancel is called.
func (u *inFlight) add(leader string, cancel context.CancelFunc) (done func()) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.closed {
		cancel()
		return func() {}
	}
	// Start the timer for the first call. While there are other calls, it is running already.
	switch {
	case u.timer == nil:
		u.timer = time.AfterFunc(LeaderCheckInterval, u.check)
	case len(u.calls) == 0:
		u.timer.Reset(LeaderCheckInterval)
	}
	c := &call{cancel}
	if u.calls[leader] == nil {
		u.calls[leader] = map[*call]struct{}{}
	}
	u.calls[leader][c] = struct{}{}
	return func() { u.done(leader, c) }
}

// done unregisters a request.
func (u *inFlight) done(leader string, c *call) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if _, ok := u.calls[leader][c]; !ok {
		return // it has been cancelled already
	}
	delete(u.calls[leader], c)
	if len(u.calls[leader]) == 0 {
		delete(u.calls, leader)
	}
	if len(u.calls) == 0 {
		u.timer.Stop() // a check that has already begun also finds no calls, and does not restart the timer
	}
}

// check cancels the requests that were sent to any other than the current leader, and schedules the next check.
func (u *inFlight) check() {
	leader := u.leader()
	u.mu.Lock()
	outdated := u.takeAllBut(leader)
	if len(u.calls) > 0 {
		u.timer.Reset(LeaderCheckInterval)
	} else {
		u.timer.Stop() // a call that was added just before may have restarted it
	}
	u.mu.Unlock()
	cancelAll(outdated)
}

// close cancels all requests in flight. Requests that are added later are cancelled immediately.
func (u *inFlight) close() {
	u.mu.Lock()
	u.closed = true
	outdated := u.takeAllBut("") // no call has the URL "", so this takes them all
	if u.timer != nil {
		u.timer.Stop()
	}
	u.mu.Unlock()
	cancelAll(outdated)
}

// takeAllBut removes and returns the calls to all URLs but leader. It leaves the calls to anyLeader, unless inFlight
// is closed. The caller must hold mu.
func (u *inFlight) takeAllBut(leader string) (taken []map[*call]struct{}) {
	for to, calls := range u.calls {
		// Take the calls to other URLs than the leader's. Take those to anyLeader only when closing.
		if to != leader && (to != anyLeader || u.closed) {
			taken = append(taken, calls)
			delete(u.calls, to)
		}
	}
	return taken
}

func cancelAll(taken []map[*call]struct{}) {
	for _, calls := range taken {
		for c := range calls {
			c.cancel()
		}
	}
}
