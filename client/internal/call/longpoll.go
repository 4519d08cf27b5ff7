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

// This file implements an acquire that waits in a lease's queue, by long polling. A long wait is a series of HTTP
// requests, called polls, which share one idempotency key and so one place in the queue. Each poll is sent shortly
// before the previous one times out. "Token" in this file means the auth token.

const (
	// LongestWait is the longest wait that the cluster accepts in one request.
	LongestWait = wire.MaxWaitMS * time.Millisecond
	// PollTime is how long one poll stays open. It is short enough for proxies that treat a node as dead when a request
	// gets no response for 30 or 60 seconds.
	PollTime = 25 * time.Second
	// PollOverlap is how long before a poll times out the next poll is sent. So the waiter is never disconnected, and
	// keeps its place in the queue however short the server's --waiter-grace is.
	PollOverlap = 3 * time.Second
)

// newWaitAttempt returns an attempt that asks the cluster to wait for the rest of the call's wait. If that is longer
// than PollTime, the attempt is only a part of the wait (partOfWait), and the client closes it after PollTime.
func (c *call) newWaitAttempt(node *endpoints.Endpoint) (*attempt, error) {
	left := max(0, c.req.Wait-c.loop.Elapsed())
	if c.tryWithoutWait { // the call first asks without waiting, to learn whether it must queue
		left = 0
	}
	a := c.newAttempt(node)
	a.longLived = true
	// Have the node probed while the request is open.
	a.probeTimeout = c.req.TimeoutMultiplier.Apply(minProbeTimeout)
	a.partOfWait = left > PollTime
	if a.partOfWait {
		a.timeout = PollTime
	} else {
		a.timeout += left // the usual timeout of an attempt, plus the wait
	}
	var err error
	a.body, err = c.req.WaitBody(min(left, LongestWait))
	return a, err
}

// longPoll makes an attempt of an acquire that waits. If the wait is longer than PollTime, it sends overlapping polls
// until one of them decides the call, or none is open any more. While two polls are open, either may bring the grant.
// Both would bring the same lease, whose deadline the client counts from the sending of the poll that was answered.
//
// longPoll also sends a new poll when the auth token in the token file changes, because a node ends a wait when it
// stops accepting the old auth token.
func (c *call) longPoll(ctx context.Context, node *endpoints.Endpoint) result {
	a, err := c.newWaitAttempt(node)
	if err != nil {
		return failed(retry.Rejected, requestNotSent, err)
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
	// A case that neither returns nor continues goes on to send the next poll, below the select.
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
			// Send no new poll if two are open already, or if the only open poll has the current auth token.
			if len(polls.open) > 1 || polls.open[0].token == c.Credentials.Current(ctx).Token {
				continue
			}
		case <-polls.nextDue.C:
			// Two polls are still open if the process was paused, and the older poll's timeout has yet to fire.
			if len(polls.open) > 1 {
				polls.nextDue.Reset(PollOverlap)
				continue
			}
		}
		c.queued = true  // from now on, assume that the acquire has a place in the queue
		c.loop.Overlap() // count one more attempt, and record that the open poll may have been applied
		a, err := c.newWaitAttempt(c.Pick())
		if err != nil {
			return failed(retry.Rejected, requestSent, err) // an earlier poll was sent
		}
		polls.start(ctx, a)
	}
}

// A poll is one HTTP request of a wait.
type poll struct {
	token  string // the auth token that the poll was sent with
	cancel context.CancelFunc
	result result // set when the poll has ended
}

// decidesWait reports whether the poll's result ends the wait even though another poll is still open. A grant
// (Answered) or a definite refusal (Refused) does.
func (p *poll) decidesWait() bool {
	// The exception is a withdrawal: the node has removed the waiter because its access was revoked. That may concern
	// only an old auth token, which the other poll has replaced.
	if refusal, ok := p.result.Err.(*Refusal); ok && refusal.withdrawn() {
		return false
	}
	return p.result.Verdict == retry.Answered || p.result.Verdict == retry.Refused
}

// polls tracks the open requests of a wait: one, or two while they overlap.
type polls struct {
	caller  *Caller
	open    []*poll     // oldest first
	ended   chan *poll  // receives each poll when it has ended
	nextDue *time.Timer // fires when the next poll must be sent
	running sync.WaitGroup
}

// start sends attempt a in a goroutine. If the wait will outlast a, it sets nextDue for the next poll.
func (ps *polls) start(ctx context.Context, a *attempt) {
	ctx, cancel := context.WithCancel(ctx)
	p := &poll{token: ps.caller.Credentials.Current(ctx).Token, cancel: cancel}
	ps.open = append(ps.open, p)
	ps.running.Go(func() {
		defer cancel()
		p.result = ps.caller.sendPlain(ctx, a)
		if p.result.Err != nil {
			p.result.Node = ps.caller.Nodes.Name(a.node)
		}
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

// dropReplacedToken cancels the older poll if the newer poll has a different auth token. The newer poll is still open,
// which shows that the node has accepted its auth token.
func (ps *polls) dropReplacedToken() {
	if len(ps.open) > 1 && ps.open[0].token != ps.open[1].token {
		ps.open[0].cancel()
	}
}

// close cancels the open polls, and waits for their goroutines.
func (ps *polls) close() {
	ps.nextDue.Stop()
	for _, p := range ps.open {
		p.cancel()
	}
	ps.running.Wait()
}
