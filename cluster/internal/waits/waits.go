// Package waits keeps track of the acquires that a leader answers, and cancels those whose clients have disconnected.
// Without that, a lease could go to a client that will never learn of it, and stay held until it expires.
//
// Words used in this package:
//
//   - An attempt is one sending of an acquire. All attempts with one idempotency key share one Wait. The state machine
//     numbers them, and a later attempt has a greater number.
//   - An attempt is attached from Attach to Detach, that is, while the leader is working on its answer.
//   - The grace is the waiter grace: how long an acquire without an attached attempt is kept for a retry.
//   - To cancel an acquire is to commit a Cancel command, which removes its waiter from the queue or releases its
//     grant. The leader's Cancel names an attempt, and does nothing if there has been a later one.
//   - A grant is delivered if a client may know of it. Only its client can cancel a delivered grant (P7).
//   - A node that forwarded an acquire claims the grant: it tells the leader that it is about to deliver it.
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

// NewLeaderGrace is how long a new leader waits for the clients of the waiters that it finds in the state. Those
// clients notice the failover by a broken connection, and then have to find the new leader.
const NewLeaderGrace = 5 * time.Second

// cancelRetry is the delay before a failed Cancel is proposed again.
const cancelRetry = 50 * time.Millisecond

// detachPollEvery is how often Withdraw checks whether all attempts have detached.
const detachPollEvery = 10 * time.Millisecond

// maxConcurrentCancels limits how many Cancels cancelAll has in flight.
const maxConcurrentCancels = 64

// Waits tracks the acquires that this leader answers. If an acquire has had no attached attempt for the grace, it is
// cancelled, unless its grant was delivered. The contents belong to one term: only the queue itself is replicated, and
// the next leader starts afresh.
type Waits struct {
	grace time.Duration

	mu         sync.Mutex       // guards what follows
	byKey      map[string]*Wait // by waitKey
	byToken    map[uint64]*Wait // those Waits in byKey whose grant this leader has applied, by token
	departures []departure      // the scheduled cancellations, earliest first
	notBefore  time.Time        // no grace ends before this time, so that clients can find a new leader
	ended      chan struct{}    // closed when the term is over
	wake       chan struct{}    // tells CancelAbandoned of a new departure; has a buffer of one
}

// A Wait is one acquire, with all of its attempts that have reached this leader. Waits.mu guards its fields.
type Wait struct {
	key              string        // see waitKey
	cancel           *fsmpb.Cancel // identifies the acquire in a Cancel; has no attempt number
	attached         int           // how many attempts are attached
	inGrace          bool          // no attempt is attached, and the grace is running
	until            time.Time     // when that grace ends
	decided          *Decision     // the latest outcome that the acquire got while queued; nil if there is none
	changed          chan struct{} // closed at the next decision
	abandoned        bool          // an attempt ended unanswered or went to an earlier leader, so a waiter may be left
	answered         bool          // an attempt was answered with the lease, or the lease was renewed
	token            uint64        // the grant's token if this leader has applied it in its term, else 0
	fromQueue        bool          // the grant came from the queue
	cancelledAttempt uint64        // the latest attempt for which a Cancel was proposed; 0 if there is none
	claimedAttempts  []uint64      // those for which a forwarding node has claimed the grant
}

// delivered reports whether a client has been answered with the lease, or is being answered.
func (w *Wait) delivered() bool { return w.answered || len(w.claimedAttempts) > 0 }

// A departure schedules the cancellation of an acquire whose last attempt has detached. It no longer applies if an
// attempt has attached since.
type departure struct {
	w     *Wait
	until time.Time
}

// Decision is the outcome that a later entry gave to a request in the queue.
type Decision struct {
	Outcome *fsmpb.Outcome
	Index   uint64    // the index of that entry, as clients see it
	Stamped time.Time // when the leader stamped that entry with the cluster clock
}

// A Log is what Waits needs to cancel an acquire.
type Log struct {
	View    func(func(*fsm.State))                      // calls a function with the replicated state
	Propose func(context.Context, *fsmpb.Command) error // proposes a command, and waits until it is committed
}

// New returns an empty Waits.
func New(grace time.Duration) *Waits {
	return &Waits{grace: grace, byKey: map[string]*Wait{}, byToken: map[uint64]*Wait{}, ended: make(chan struct{}), wake: make(chan struct{}, 1)}
}

// Reset is called when this node's term as leader ends. Attached attempts learn that their outcome is unknown, and
// their clients retry at the next leader.
//
// A Wait without an attached attempt is removed. A Wait with one stays, because this node may lead again, and still
// propose and answer that attempt. But the Wait forgets its grant and its decision, because another leader may deliver
// the lease meanwhile.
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
		w.fromQueue = false
		w.abandoned = false
		w.decided = nil
	}
	q.notBefore = time.Now().Add(NewLeaderGrace)
}

// Begin is called when this node is ready as the leader of a new term. No grace then ends until clients have had the
// time to find the new leader.
func (q *Waits) Begin() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.notBefore = time.Now().Add(NewLeaderGrace)
}

// waitKey identifies an acquire as the state machine does. RequestKey combines the principal, the path and the
// idempotency key, and Digest is a hash of the request's contents. An acquire that reuses the idempotency key with
// other contents is a different request, which the state machine refuses.
func waitKey(principal string, r *fsmpb.Request) string {
	return fsm.RequestKey(principal, r) + "\x00" + string(r.Digest)
}

// Attach registers an attempt, before its entry is proposed. No cancellation of the acquire begins while the attempt is
// attached. Attach returns the acquire's Wait, and a channel that is closed when the term ends.
func (q *Waits) Attach(c *fsmpb.Acquire) (*Wait, <-chan struct{}) {
	q.mu.Lock()
	defer q.mu.Unlock()
	w := q.byKey[waitKey(c.Principal, c.Request)]
	if w == nil {
		w = q.add(&fsmpb.Cancel{Name: c.Name, Principal: c.Principal, Request: c.Request})
	}
	w.attached++
	w.inGrace = false
	return w, q.ended
}

func (q *Waits) add(c *fsmpb.Cancel) *Wait {
	w := &Wait{key: waitKey(c.Principal, c.Request), cancel: c, changed: make(chan struct{})}
	q.byKey[w.key] = w
	return w
}

// tracks reports whether w has not been removed. The caller holds mu.
func (q *Waits) tracks(w *Wait) bool { return q.byKey[w.key] == w }

func (q *Waits) remove(w *Wait) {
	delete(q.byKey, w.key)
	delete(q.byToken, w.token)
}

// Ending tells Detach how an attempt ended.
type Ending uint8

const (
	Refused    Ending = iota // it was refused or not accepted, so this attempt left nothing to cancel
	Answered                 // its client was answered with the lease
	Unanswered               // its client has disconnected, or the outcome is unknown
	PassedOn                 // the lease was sent to the node that forwarded the attempt; see Claim
)

// Detach ends an attempt. If it was the last one attached, the grace begins for an acquire that may still have a waiter
// or an undelivered grant. Any other acquire is then forgotten.
//
// unclaimed is true if the attempt was PassedOn with a grant from the queue that is not yet delivered. That grant will
// be cancelled unless the forwarding node claims it.
func (q *Waits) Detach(w *Wait, ending Ending) (unclaimed bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	w.attached--
	if ending == PassedOn {
		unclaimed = w.fromQueue && !w.delivered()
		if unclaimed {
			ending = Unanswered // until it is claimed
		} else {
			ending = Answered
		}
	}
	w.abandoned = w.abandoned || ending == Unanswered
	w.answered = w.answered || ending == Answered
	mayHaveWaiterOrGrant := w.abandoned || w.token != 0
	switch {
	case w.attached > 0: // other attempts are still attached
	case mayHaveWaiterOrGrant && !w.delivered():
		q.startGrace(w)
	default:
		q.remove(w)
	}
	return unclaimed
}

// Claim counts a grant from the queue as delivered, because the node that forwarded this attempt is about to answer its
// client. It returns false if this leader knows no such grant, or if this attempt is being cancelled. A Cancel of an
// earlier attempt is no obstacle, because it will do nothing.
func (q *Waits) Claim(c *fsmpb.Acquire, attempt uint64) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	w := q.byKey[waitKey(c.Principal, c.Request)]
	if w == nil || !w.fromQueue || attempt <= w.cancelledAttempt {
		return false
	}
	w.claimedAttempts = append(w.claimedAttempts, attempt)
	return true
}

// Unclaim takes a claim back, because the client disconnected before it was answered.
func (q *Waits) Unclaim(c *fsmpb.Acquire, attempt uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	w := q.byKey[waitKey(c.Principal, c.Request)]
	if w == nil || !slices.Contains(w.claimedAttempts, attempt) {
		return
	}
	w.claimedAttempts = slices.DeleteFunc(w.claimedAttempts, func(a uint64) bool { return a == attempt })
	if w.attached == 0 && !w.delivered() {
		q.startGrace(w)
	}
}

// Renewing counts the grants that are about to be renewed as delivered. Their clients evidently know of them, even
// without an answer: a client can also learn its token from a read or a watch. Renewing returns false if one of the
// grants is being cancelled, because that Cancel would undo the renewal.
func (q *Waits) Renewing(renewals []*fsmpb.Renewal) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, r := range renewals {
		w := q.byToken[r.Token]
		if w == nil {
			continue
		}
		if w.cancelledAttempt != 0 && !w.delivered() {
			return false
		}
		w.answered = true
	}
	return true
}

// startGrace schedules the cancellation of an acquire that has no attached attempt. The caller holds mu.
func (q *Waits) startGrace(w *Wait) {
	w.inGrace, w.until = true, time.Now().Add(q.grace)
	if w.until.Before(q.notBefore) {
		w.until = q.notBefore
	}
	q.departures = append(q.departures, departure{w, w.until})
	await.Signal(q.wake)
}

// NoteGrant records a grant of this leader's term. fromQueue says whether it came from the queue. NoteGrant is called
// while the entry is applied, before any client can know of it. If no attempt is attached, the grace begins.
func (q *Waits) NoteGrant(c *fsmpb.Cancel, token uint64, fromQueue bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	w := q.byKey[waitKey(c.Principal, c.Request)]
	if w == nil {
		w = q.add(c)
	}
	if w.attached == 0 && !w.inGrace {
		q.startGrace(w)
	}
	delete(q.byToken, w.token)
	q.byToken[token] = w
	w.token = token
	w.fromQueue = fromQueue
}

// NoteDecisions gives the decisions of an entry to the attempts that wait for them (see DecisionAfter). It may be
// called later than NoteGrant, and for entries out of order.
func (q *Waits) NoteDecisions(decided []fsm.Decision, index uint64, stamped time.Time) {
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

// DecisionAfter returns the Wait's decision if that comes from an entry after index. Otherwise it returns nil, and a
// channel that is closed at the next decision.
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
		if d.w.inGrace && d.w.until.Equal(d.until) { // otherwise an attempt has attached since this departure
			d.w.inGrace = false
			due = append(due, d.w)
		}
	}
	return due, NewLeaderGrace // no departure is left, so any delay will do: a new one wakes CancelAbandoned
}

// adopt creates a Wait for a waiter that an earlier leader queued, and returns it to be cancelled. If the waiter already
// has a Wait, because its client has retried here, adopt returns nil. It then marks that Wait as abandoned, so that the
// waiter is still cancelled later if the retry is refused.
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

// mayCancel reports whether a Cancel of this attempt may be proposed, and if so, records that in the Wait. queued says
// whether the acquire is still in the queue. All of these must hold:
//
//   - The Wait is still tracked.
//   - No attempt is attached.
//   - No grant of it counts as delivered.
//   - The acquire is still queued, or this Wait has the token of its grant. With the token, the Wait has existed since
//     this leader applied the grant, and so knows of every answer. Any other grant may have been the answer to an
//     attempt that this leader has forgotten, or never saw.
func (q *Waits) mayCancel(w *Wait, attempt uint64, queued bool) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	may := q.tracks(w) && w.attached == 0 && !w.delivered() && (queued || w.token != 0)
	if may {
		w.cancelledAttempt = max(w.cancelledAttempt, attempt)
	}
	return may
}

// forget removes a Wait after its cancellation, unless an attempt has attached or a new grace has begun.
func (q *Waits) forget(w *Wait) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if w.attached == 0 && !w.inGrace && q.tracks(w) {
		q.remove(w)
	}
}

// CancelAbandoned cancels the acquires whose grace has ended, until ctx is done. It runs for one term of leadership.
// Once, after clients have had the time to find this leader, it also cancels the abandoned waiters of earlier leaders.
func (q *Waits) CancelAbandoned(ctx context.Context, log Log) {
	inherited := time.NewTimer(max(NewLeaderGrace, q.grace)) // fires once, for the waiters of earlier leaders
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
			q.cancelAll(ctx, log, q.orphans(log))
		}
		due, next := q.expired()
		q.cancelAll(ctx, log, due)
		timer.Reset(max(next, time.Millisecond))
	}
}

// orphans adopts and returns the waiters of earlier leaders whose clients have not retried here.
func (q *Waits) orphans(log Log) (ws []*Wait) {
	log.View(func(s *fsm.State) {
		s.AllWaiters(func(w *fsm.Waiter) bool {
			if w := q.adopt(w.Acquire); w != nil {
				ws = append(ws, w)
			}
			return true
		})
	})
	return ws
}

// Withdraw cancels an acquire without the grace, as soon as no attempt is attached to it. It returns when the Cancel is
// committed, or ctx is done. It does not cancel a delivered grant.
func (q *Waits) Withdraw(ctx context.Context, log Log, c *fsmpb.Cancel) {
	for {
		q.mu.Lock()
		w := q.byKey[waitKey(c.Principal, c.Request)]
		attached := w != nil && w.attached > 0
		q.mu.Unlock()
		if w != nil && !attached {
			q.cancelAcquire(ctx, log, w)
		}
		if !attached || !await.Sleep(ctx, detachPollEvery) {
			return
		}
	}
}

// cancelAll cancels acquires concurrently, and returns when the Cancels are committed or the term is over.
func (q *Waits) cancelAll(ctx context.Context, log Log, due []*Wait) {
	semaphore := make(chan struct{}, maxConcurrentCancels)
	var wg sync.WaitGroup
	for _, w := range due {
		semaphore <- struct{}{}
		wg.Go(func() {
			q.cancelAcquire(ctx, log, w)
			<-semaphore
		})
	}
	wg.Wait()
}

// cancelAcquire cancels an acquire's waiter or grant, if mayCancel allows it, and retries until the Cancel is committed
// or ctx is done. The order of its checks matters: it first reads the latest attempt's number, and then checks that no
// attempt is attached. An attempt that attaches after that gets a greater number, so the Cancel does nothing to it.
func (q *Waits) cancelAcquire(ctx context.Context, log Log, w *Wait) {
	defer q.forget(w)
	for {
		var attempt uint64
		var queued, queuedOrGranted bool
		log.View(func(s *fsm.State) { attempt, queued, queuedOrGranted = s.Attempt(w.cancel.Principal, w.cancel.Request) })
		if !queuedOrGranted || !q.mayCancel(w, attempt, queued) {
			return
		}
		c := &fsmpb.Cancel{Name: w.cancel.Name, Principal: w.cancel.Principal, Request: w.cancel.Request, Attempt: attempt}
		err := log.Propose(ctx, &fsmpb.Command{Op: &fsmpb.Command_Cancel{Cancel: c}})
		if err == nil {
			q.repeatIfOvertaken(log, w, attempt)
			return
		}
		if !await.Sleep(ctx, cancelRetry) {
			return
		}
	}
}

// repeatIfOvertaken restarts the grace if a Cancel did nothing. That happens as follows: a client retries and
// disconnects, and the grace ends while the retry's entry is still in flight. The Cancel then names the attempt before
// the retry, but is applied after the retry.
func (q *Waits) repeatIfOvertaken(log Log, w *Wait, cancelledAttempt uint64) {
	var latest uint64
	var queuedOrGranted bool
	log.View(func(s *fsm.State) { latest, _, queuedOrGranted = s.Attempt(w.cancel.Principal, w.cancel.Request) })
	if !queuedOrGranted || latest == cancelledAttempt {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.tracks(w) && w.attached == 0 && !w.inGrace && !w.delivered() {
		q.startGrace(w)
	}
}
