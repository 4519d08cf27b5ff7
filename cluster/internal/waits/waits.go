// Package waits keeps track of the acquisitions that a leader answers, and cancels those whose clients have gone.
package waits

import (
	"context"
	"slices"
	"sync"
	"time"

	"fencepost/cluster/internal/await"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// NewLeaderGrace is how long a new leader waits for the clients of the waiters that it finds in the
// log. They notice the failover by a broken connection, and then have to find the new leader.
const NewLeaderGrace = 5 * time.Second

// cancelRetry spaces attempts at a Cancel that failed.
const cancelRetry = 50 * time.Millisecond

// detachPollEvery is how often Withdraw checks whether all attempts have detached.
const detachPollEvery = 10 * time.Millisecond

// maxConcurrentCancels limits how many Cancels cancelAll has in flight.
const maxConcurrentCancels = 64

// Waits are the acquisitions that this leader answers. A client is attached while it waits for its
// answer. If no client has been attached to an acquisition for the waiter grace, it is cancelled.
// Waits belong to one term: the queue itself is replicated, and the next leader begins with new
// ones.
type Waits struct {
	grace   time.Duration
	view    func(func(*fsm.State))
	propose func(context.Context, *fsmpb.Command) error

	mu         sync.Mutex // guards what follows
	byKey      map[string]*Wait
	byToken    map[uint64]*Wait // those of byKey whose grant this leader has applied
	departures []departure      // requests that nobody was attached to any more, in order
	notBefore  time.Time        // nothing is given up before this
	ended      chan struct{}    // closed when the term is over
	wake       chan struct{}    // buffer of one: there are departures
}

// Wait is one acquisition, with all attempts at it that came to this leader. The mutex of waits
// guards it.
type Wait struct {
	key       string        // see waitKey
	cancel    *fsmpb.Cancel // of it
	attached  int           // attempts that wait here now
	expiring  bool          // nobody is attached: it will be cancelled
	until     time.Time     // so long
	decided   *Decision     // the latest
	changed   chan struct{} // closed at the next decision
	abandoned bool          // an attempt ended without an answer, or came to an earlier leader
	answered  bool          // an attempt was answered with a lease, or the lease was renewed: it is never cancelled
	token     uint64        // of the grant, if this leader has applied it in its term
	waited    bool          // the grant came from the queue
	cancelled uint64        // the latest attempt that a Cancel was proposed for
	claimed   []uint64      // attempts that other nodes are answering with the lease
}

// delivered says that a client has been answered with the lease, or is being answered.
func (w *Wait) delivered() bool { return w.answered || len(w.claimed) > 0 }

// departure says when to cancel a request that no client is attached to. It is void if one has come
// back.
type departure struct {
	w     *Wait
	until time.Time
}

// Decision is the outcome that a later entry gave to a request in the queue.
type Decision struct {
	Outcome *fsmpb.Outcome
	Index   uint64    // public, of that entry
	Stamped time.Time // when the entry was
}

// New makes Waits that read the state with view, and cancel with propose.
func New(grace time.Duration, view func(func(*fsm.State)), propose func(context.Context, *fsmpb.Command) error) *Waits {
	return &Waits{grace: grace, view: view, propose: propose, byKey: map[string]*Wait{}, byToken: map[uint64]*Wait{}, ended: make(chan struct{}), wake: make(chan struct{}, 1)}
}

// Reset ends a term. Attached clients learn that the outcome is unknown here, and repeat their
// request at the next leader. An attached attempt may still be proposed and answered in a later
// term, so its Wait stays, but knows nothing: another leader may deliver the lease meanwhile.
func (q *Waits) Reset() {
	q.mu.Lock()
	defer q.mu.Unlock()
	close(q.ended)
	q.ended = make(chan struct{})
	q.departures = nil
	clear(q.byToken)
	for key, w := range q.byKey {
		if w.attached == 0 {
			delete(q.byKey, key)
			continue
		}
		w.token = 0
		w.waited = false
		w.abandoned = false
		w.decided = nil
	}
	q.notBefore = time.Now().Add(NewLeaderGrace)
}

// Begin is called when the leader of a new term is ready. Nothing is cancelled until clients have
// had the time to find it.
func (q *Waits) Begin() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.notBefore = time.Now().Add(NewLeaderGrace)
}

// waitKey identifies a request as the state machine does: by its key and by what it asks for. The
// same key with something else is another request, which is refused.
func waitKey(principal string, r *fsmpb.Request) string {
	return fsm.RequestKey(principal, r) + "\x00" + string(r.Digest)
}

// Attach begins an attempt, before its entry is proposed. From then on nobody cancels the request.
func (q *Waits) Attach(c *fsmpb.Acquire) (*Wait, <-chan struct{}) {
	q.mu.Lock()
	defer q.mu.Unlock()
	w := q.byKey[waitKey(c.Principal, c.Request)]
	if w == nil {
		w = q.add(&fsmpb.Cancel{Name: c.Name, Principal: c.Principal, Request: c.Request})
	}
	w.attached++
	w.expiring = false
	return w, q.ended
}

func (q *Waits) add(c *fsmpb.Cancel) *Wait {
	w := &Wait{key: waitKey(c.Principal, c.Request), cancel: c, changed: make(chan struct{})}
	q.byKey[w.key] = w
	return w
}

func (q *Waits) remove(w *Wait) {
	delete(q.byKey, w.key)
	delete(q.byToken, w.token)
}

// Leaving is how an attempt ended.
type Leaving uint8

const (
	Refused    Leaving = iota // or not accepted: there is nothing to cancel, as far as it knows
	Answered                  // with a lease
	Unanswered                // its client has gone, or the outcome is not known
	PassedOn                  // with a lease, to the node that forwarded it: see Claim
)

// Detach ends an attempt. The request will be cancelled if its client has gone without an answer
// and no other attempt is there. unclaimed says that a lease which was passed on will be cancelled
// unless it is claimed.
func (q *Waits) Detach(w *Wait, how Leaving) (unclaimed bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	w.attached--
	if how == PassedOn {
		how = Answered
		if unclaimed = w.waited && !w.delivered(); unclaimed {
			how = Unanswered
		}
	}
	w.abandoned = w.abandoned || how == Unanswered
	w.answered = w.answered || how == Answered
	switch {
	case w.attached > 0: // others wait
	case (w.abandoned || w.token != 0) && !w.delivered():
		q.startGrace(w)
	default:
		q.remove(w)
	}
	return unclaimed
}

// Claim counts the lease as answered. It fails if this attempt is being cancelled. The Cancel of an
// earlier attempt does no harm.
func (q *Waits) Claim(c *fsmpb.Acquire, attempt uint64) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	w := q.byKey[waitKey(c.Principal, c.Request)]
	if w == nil || !w.waited || attempt <= w.cancelled {
		return false
	}
	w.claimed = append(w.claimed, attempt)
	return true
}

// Unclaim takes a claim back, for a client that has gone before it was answered.
func (q *Waits) Unclaim(c *fsmpb.Acquire, attempt uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	w := q.byKey[waitKey(c.Principal, c.Request)]
	if w == nil || !slices.Contains(w.claimed, attempt) {
		return
	}
	w.claimed = slices.DeleteFunc(w.claimed, func(a uint64) bool { return a == attempt })
	if w.attached == 0 && !w.delivered() {
		q.startGrace(w)
	}
}

// Renewing counts the leases as delivered: a client can also learn its token from a read or a
// watch. It returns false if one of them is being cancelled, so that its renewal could not be kept.
func (q *Waits) Renewing(renewals []*fsmpb.Renewal) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, r := range renewals {
		w := q.byToken[r.Token]
		if w == nil {
			continue
		}
		if w.cancelled != 0 && !w.delivered() {
			return false
		}
		w.answered = true
	}
	return true
}

// startGrace begins the time after which a request without an attached client is cancelled.
func (q *Waits) startGrace(w *Wait) {
	w.expiring, w.until = true, time.Now().Add(q.grace)
	if w.until.Before(q.notBefore) {
		w.until = q.notBefore
	}
	q.departures = append(q.departures, departure{w, w.until})
	await.Signal(q.wake)
}

// NoteGrant takes a grant of this leader's term. It is called when the entry is applied, before
// anybody can know of it. A grant that no client waits for is cancelled after the grace.
func (q *Waits) NoteGrant(c *fsmpb.Cancel, token uint64, waited bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	w := q.byKey[waitKey(c.Principal, c.Request)]
	if w == nil {
		w = q.add(c)
	}
	if w.attached == 0 && !w.expiring {
		q.startGrace(w)
	}
	delete(q.byToken, w.token)
	q.byToken[token] = w
	w.token = token
	w.waited = waited
}

// Deliver gives the decisions of an entry to the clients that wait for them. It may be called later
// than NoteGrant, and out of order.
func (q *Waits) Deliver(decided []fsm.Decision, index uint64, stamped time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, d := range decided {
		c := d.Cancel()
		w := q.byKey[waitKey(c.Principal, c.Request)]
		if w == nil {
			continue
		}
		w.decided = &Decision{d.Outcome, index, stamped}
		close(w.changed)
		w.changed = make(chan struct{})
	}
}

// DecisionAfter is the decision of an entry after this index, or nil and what is closed at the next
// decision.
func (q *Waits) DecisionAfter(w *Wait, index uint64) (*Decision, <-chan struct{}) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if w.decided != nil && w.decided.Index > index {
		return w.decided, nil
	}
	return nil, w.changed
}

// expired removes the departures whose grace has ended. It returns the Waits that are now due to be cancelled, and how
// long to wait before the next call.
func (q *Waits) expired() (due []*Wait, next time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.departures) > 0 {
		d := q.departures[0]
		if left := time.Until(d.until); left > 0 {
			return due, left
		}
		q.departures = q.departures[1:]
		if d.w.expiring && d.w.until.Equal(d.until) {
			d.w.expiring = false
			due = append(due, d.w)
		}
	}
	return due, NewLeaderGrace // no departure is left, so any delay will do: a new one wakes Tend
}

// adopt returns a waiter of an earlier leader for cancelling, unless its client has come back. If
// that client is turned away, the waiter is cancelled later.
func (q *Waits) adopt(c *fsmpb.Acquire) *Wait {
	q.mu.Lock()
	defer q.mu.Unlock()
	if w := q.byKey[waitKey(c.Principal, c.Request)]; w != nil {
		w.abandoned = true
		return nil
	}
	w := q.add(&fsmpb.Cancel{Name: c.Name, Principal: c.Principal, Request: c.Request})
	w.abandoned = true
	return w
}

// mayCancel begins a Cancel if surely nobody was answered with what the request had at this
// attempt. That is so for a place in the queue, and for a lease whose Wait has existed since this
// leader applied the grant. Any other lease may have been the answer to an attempt that this leader
// has forgotten or never saw.
func (q *Waits) mayCancel(w *Wait, attempt uint64, queued bool) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	may := q.byKey[w.key] == w && w.attached == 0 && !w.delivered() && (queued || w.token != 0)
	if may {
		w.cancelled = max(w.cancelled, attempt)
	}
	return may
}

// forget removes a request that was cancelled, unless a client has come back.
func (q *Waits) forget(w *Wait) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if w.attached == 0 && !w.expiring && q.byKey[w.key] == w {
		q.remove(w)
	}
}

// Tend cancels, for a term of leadership, what no client waits for any more.
func (q *Waits) Tend(ctx context.Context) {
	inherited := time.NewTimer(max(NewLeaderGrace, q.grace))
	defer inherited.Stop()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-q.wake:
		case <-timer.C:
		case <-inherited.C:
			q.cancelAll(ctx, q.orphans())
		}
		due, next := q.expired()
		q.cancelAll(ctx, due)
		timer.Reset(max(next, time.Millisecond))
	}
}

// orphans are the waiters of earlier leaders whose clients have not come back.
func (q *Waits) orphans() (ws []*Wait) {
	q.view(func(s *fsm.State) {
		s.AllWaiters(func(w *fsm.Waiter) bool {
			if w := q.adopt(w.Acquire); w != nil {
				ws = append(ws, w)
			}
			return true
		})
	})
	return ws
}

// Withdraw cancels a request without the grace, as soon as no attempt is attached to it. It returns
// when that is committed, or ctx ends. A lease that was delivered stays.
func (q *Waits) Withdraw(ctx context.Context, c *fsmpb.Cancel) {
	for {
		q.mu.Lock()
		w := q.byKey[waitKey(c.Principal, c.Request)]
		attached := w != nil && w.attached > 0
		q.mu.Unlock()
		if w != nil && !attached {
			q.cancelWaiter(ctx, w)
		}
		if !attached || !await.Sleep(ctx, detachPollEvery) {
			return
		}
	}
}

// cancelAll cancels acquires concurrently, and returns when the Cancels are committed or the term is over.
func (q *Waits) cancelAll(ctx context.Context, due []*Wait) {
	semaphore := make(chan struct{}, maxConcurrentCancels)
	var wg sync.WaitGroup
	for _, w := range due {
		semaphore <- struct{}{}
		wg.Go(func() {
			q.cancelWaiter(ctx, w)
			<-semaphore
		})
	}
	wg.Wait()
}

// cancelWaiter cancels what a request has as of its latest attempt. It reads the attempt first, and
// then whether a client is attached. A later attempt gets a greater number, so the Cancel does
// nothing to it.
func (q *Waits) cancelWaiter(ctx context.Context, w *Wait) {
	defer q.forget(w)
	for {
		var attempt uint64
		var queued, ok bool
		q.view(func(s *fsm.State) { attempt, queued, ok = s.Attempt(w.cancel.Principal, w.cancel.Request) })
		if !ok || !q.mayCancel(w, attempt, queued) {
			return
		}
		c := &fsmpb.Cancel{Name: w.cancel.Name, Principal: w.cancel.Principal, Request: w.cancel.Request, Attempt: attempt}
		err := q.propose(ctx, &fsmpb.Command{Op: &fsmpb.Command_Cancel{Cancel: c}})
		if err == nil {
			q.repeatIfOvertaken(w, attempt)
			return
		}
		if !await.Sleep(ctx, cancelRetry) {
			return
		}
	}
}

// repeatIfOvertaken begins the grace again if a later attempt has made a Cancel do nothing. That
// attempt's entry may have been in flight for longer than the grace after its client had left.
func (q *Waits) repeatIfOvertaken(w *Wait, cancelled uint64) {
	var latest uint64
	var remains bool
	q.view(func(s *fsm.State) { latest, _, remains = s.Attempt(w.cancel.Principal, w.cancel.Request) })
	if !remains || latest == cancelled {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.byKey[w.key] == w && w.attached == 0 && !w.expiring && !w.delivered() {
		q.startGrace(w)
	}
}
