package call

import (
	"context"
	"slices"
	"sync"
	"time"

	"fencepost/client/internal/credentials"
	"fencepost/client/internal/endpoints"
	"fencepost/client/internal/retry"
	"fencepost/httpapi/wire"
)

const (
	// LongestWait is the most that the cluster lets one request wait.
	LongestWait = wire.MaxWaitMS * time.Millisecond
	// PollTime is how long one request of a longer wait stays open. Proxies take a request
	// that is silent for 30 or 60 seconds as a sign that the node is dead.
	PollTime = 25 * time.Second
	// PollOverlap is how long before the end of such a request the next is sent, under the same key.
	// So the waiter is never disconnected, and keeps its place under any --waiter-grace.
	PollOverlap = 3 * time.Second
)

// newWaitAttempt returns an attempt that asks for what is left of the wait.
func (c *call) newWaitAttempt(node *endpoints.Endpoint) (*attempt, error) {
	left := max(0, c.req.Wait-c.loop.Elapsed())
	if c.tryWithoutWait { // the call first asks without waiting, to learn whether it must queue
		left = 0
	}
	a := c.newAttempt(node)
	a.waits = true
	a.probeTimeout = c.req.Stretch.Of(minProbeTimeout)
	a.partOfWait = left > PollTime
	if a.partOfWait {
		a.timeout = PollTime
	} else {
		a.timeout += left
	}
	var err error
	a.body, err = c.req.WaitBody(min(left, LongestWait))
	return a, err
}

// longPoll makes an attempt of an acquire that waits. If the wait is longer than one request, it sends
// overlapping requests until one is decided, or none is open. A grant may come on either of two requests;
// it is the same lease, and its time counts from the request that brought it.
// A wait moves to a new bearer token in the same way, since a node ends it when it drops the old token.
func (c *call) longPoll(ctx context.Context, node *endpoints.Endpoint) result {
	a, err := c.newWaitAttempt(node)
	if err != nil {
		return failed(retry.Rejected, false, err)
	}
	tokenMayChange := c.Credentials.HasTokenFile() && !c.Config.NoRetry
	if !a.partOfWait && !tokenMayChange { // one request is enough
		return c.sendPlain(ctx, a)
	}

	polls := &polls{caller: c.Caller, ended: make(chan *poll, 2), nextDue: time.NewTimer(PollTime)}
	defer polls.close()
	polls.start(ctx, a)
	var checkToken <-chan time.Time
	if tokenMayChange {
		checkToken = time.Tick(credentials.RereadEvery)
	}
	for {
		select {
		case p := <-polls.ended:
			polls.remove(p)
			if len(polls.open) == 0 || p.decidesWait() {
				return p.result
			}
			continue
		case <-checkToken:
			polls.dropReplacedToken()
			if len(polls.open) > 1 || polls.open[0].token == c.Credentials.Current(ctx).Token {
				continue
			}
		case <-polls.nextDue.C:
			if len(polls.open) > 1 { // the process was paused, and the older request has yet to notice
				polls.nextDue.Reset(PollOverlap)
				continue
			}
		}
		c.queued = true
		c.loop.Overlap()
		a, err := c.newWaitAttempt(c.Pick())
		if err != nil {
			return failed(retry.Rejected, true, err)
		}
		polls.start(ctx, a)
	}
}

// A poll is an open request of a wait.
type poll struct {
	token  string // the bearer token that it was sent with
	cancel context.CancelFunc
	result result // once it has ended
}

// decidesWait reports whether the poll's result also holds for another one that is open.
// A withdrawal may be about a token that the other one has replaced.
func (p *poll) decidesWait() bool {
	if refusal, ok := p.result.Err.(*Refusal); ok && refusal.withdrawn() {
		return false
	}
	return p.result.Verdict == retry.Answered || p.result.Verdict == retry.Refused
}

// polls are the open requests of a wait: one, or two while they overlap.
type polls struct {
	caller  *Caller
	open    []*poll // the older first
	ended   chan *poll
	nextDue *time.Timer
	running sync.WaitGroup
}

func (ps *polls) start(ctx context.Context, a *attempt) {
	ctx, cancel := context.WithCancel(ctx)
	p := &poll{token: ps.caller.Credentials.Current(ctx).Token, cancel: cancel}
	ps.open = append(ps.open, p)
	ps.running.Go(func() {
		defer cancel()
		p.result = ps.caller.sendPlain(ctx, a)
		ps.ended <- p
	})
	ps.nextDue.Stop()
	if a.partOfWait {
		ps.nextDue.Reset(PollTime - PollOverlap)
	}
}

func (ps *polls) remove(p *poll) {
	ps.open = slices.DeleteFunc(ps.open, func(other *poll) bool { return other == p })
}

// dropReplacedToken ends the older request if the newer one has another token. That one is still open, so it was accepted.
func (ps *polls) dropReplacedToken() {
	if len(ps.open) > 1 && ps.open[0].token != ps.open[1].token {
		ps.open[0].cancel()
	}
}

func (ps *polls) close() {
	ps.nextDue.Stop()
	for _, p := range ps.open {
		p.cancel()
	}
	ps.running.Wait()
}
