// Package batch implements group commit: it puts writes, renewals or releases that arrive together into one log entry.
//
// The leader has one Batcher for each of these three kinds. A proposal is one request's command. It waits in the
// Batcher until a join function (join.go) combines it with others into the command of an entry. That entry must pass
// the gate, which has a fixed number of slots for commands at Raft, and gives them out by priority. The entry is "in
// flight" from when it has a slot until Raft has answered. The answer is its Verdict.
package batch

import (
	"context"
	"fmt"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"fencepost/cluster/internal/await"
	"fencepost/cluster/internal/gate"
	"fencepost/fsm/fsmpb"
)

// maxRenewalDelay is the longest that renewals wait for the previous entry. The cluster clock runs meanwhile, and a
// lease is renewed only if it has time left when the leader stamps the renewal's entry with that clock (P7).
const maxRenewalDelay = 100 * time.Millisecond

// lingerTime is the minimum time between the starts of two entries, if all waiting proposals have Urgency.CanWait. To
// wait for this time is to "linger". It lets more renewals share an entry, which pays because the entry itself costs
// the nodes as much work as nine renewals. lingerTime is less than maxRenewalDelay, so the longest wait stays the same.
const lingerTime = 50 * time.Millisecond

// If the followers are distant, the next entry may begin before the previous one is committed (see Batcher.gap).
// maxOverlapping limits how many entries are in flight for that reason, so that most gate slots stay free for others.
const maxOverlapping = 40

// A Batcher collects commands of one kind while its previous entry is in flight, and puts them into the next entry
// together. The next entry begins when one of these holds:
//
//   - No entry is in flight.
//   - The next entry is overdue: it has waited for the previous one as long as it should (see delayAfter).
//   - The previous entry had no room for all waiting proposals.
//
// In the first two cases, the entry may still linger (see lingerTime).
type Batcher struct {
	class         gate.Class // the priority of its entries at the gate
	gate          *gate.Gate
	passToRaft    PassToRaft
	inFlightBytes *atomic.Int64 // the size of all unanswered proposals; Propose's caller adds, the Batcher subtracts
	// gap returns how soon after one entry the followers can be sent the next. Zero means only after the first is
	// committed.
	gap func() time.Duration
	// join combines the first waiting proposals into one command, and returns how many it has used.
	join func(waiting []*Proposal) (*fsmpb.Command, int)
	wake chan struct{} // tells Run that the next entry may be due; has a buffer of one

	mu       sync.Mutex  // guards what follows
	waiting  []*Proposal // sorted by Urgency.Rank
	inFlight int         // the number of entries in flight
	leftOver bool        // the last entry had no room for all proposals, so the next may begin immediately

	overdueTimer *time.Timer // sets overdue; started when an entry begins, and nil until first needed
	overdue      bool        // the next entry need not wait any longer for those in flight

	lingerUntil time.Time   // lingerTime after the beginning of the last entry
	linger      *time.Timer // wakes Run at lingerUntil; nil until a proposal lingers
}

// Urgency says how soon a command needs its entry.
type Urgency struct {
	Rank    uint64 // the lowest goes first, equal ones in order of arrival; for renewals, the time left
	CanWait bool   // the command may wait up to lingerTime for others to share its entry
}

// A Proposal is a command that can share its entry.
type Proposal struct {
	command  *fsmpb.Command
	urgency  Urgency
	size     int64          // what it adds to Batcher.inFlightBytes
	Done     chan Verdict   // receives the verdict; has a buffer of one
	entry    *fsmpb.Command // the joined command that contains this proposal; nil while it waits
	position int            // its position in that command
}

// A Verdict is the result of an entry, or of one proposal in it.
type Verdict struct {
	Outcome *fsmpb.Outcome
	Index   uint64    // the entry's index, as clients see it
	Stamped time.Time // when the leader stamped the entry with the cluster clock
	Err     error     // if not nil, the other fields are unset
}

// PassToRaft passes a command to Raft. The caller must hold a gate slot for it. When the command has succeeded or
// failed, PassToRaft frees the slot and then calls ended.
type PassToRaft func(c *fsmpb.Command, ended func(Verdict))

// New returns a Batcher, whose Run method the caller must run. join is JoinWrites, JoinRenewals or JoinReleases.
// The fields of Batcher explain the other parameters.
func New(class gate.Class, join func([]*Proposal) (*fsmpb.Command, int), g *gate.Gate, passToRaft PassToRaft, inFlightBytes *atomic.Int64, gap func() time.Duration) *Batcher {
	return &Batcher{class: class, join: join, gate: g, passToRaft: passToRaft, inFlightBytes: inFlightBytes, gap: gap, wake: make(chan struct{}, 1)}
}

// Propose queues a command for an entry. size is what the caller has added to the Batcher's byte counter for it.
// The verdict arrives on the proposal's Done channel, unless the proposal is withdrawn.
func (s *Batcher) Propose(c *fsmpb.Command, u Urgency, size int64) *Proposal {
	p := &Proposal{command: c, urgency: u, size: size, Done: make(chan Verdict, 1)}
	if due := s.add(p); !due {
		return p
	}
	if done := s.proposeNow(); !done {
		await.Signal(s.wake)
	}
	return p
}

// add queues a proposal behind all others of the same or a lower rank, and reports whether the next entry is due.
func (s *Batcher) add(p *Proposal) (due bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	// The comparison never reports a match, so the search ends at the first proposal of a greater rank.
	at, _ := slices.BinarySearchFunc(s.waiting, p.urgency.Rank, func(w *Proposal, rank uint64) int {
		if w.urgency.Rank <= rank {
			return -1
		}
		return 1
	})
	s.waiting = slices.Insert(s.waiting, at, p)
	return (s.inFlight == 0 || s.overdue) && !s.lingers()
}

// lingers reports whether the next entry should wait for more proposals: all waiting ones have CanWait, and lingerUntil
// is still ahead. If so, it arranges for Run to be woken at that time. The caller holds mu.
func (s *Batcher) lingers() bool {
	if len(s.waiting) == 0 || slices.ContainsFunc(s.waiting, func(p *Proposal) bool { return !p.urgency.CanWait }) {
		return false
	}
	left := time.Until(s.lingerUntil)
	if left > 0 && s.linger == nil {
		s.linger = time.AfterFunc(left, func() { await.Signal(s.wake) })
	}
	return left > 0
}

// take begins the next entry: it removes the proposals that fit from the queue, and returns them with their joined
// command. more reports whether proposals are left. If no entry may begin now, take returns no proposals.
func (s *Batcher) take() (taken []*Proposal, c *fsmpb.Command, more bool) {
	gap := s.gap()
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.waiting) == 0 || !s.mayBegin() {
		s.leftOver = false
		return nil, nil, false
	}
	s.inFlight++
	s.lingerUntil = time.Now().Add(lingerTime)
	s.linger = nil // if the old timer still fires, Run finds nothing due
	c, n := s.join(s.waiting)
	taken = s.waiting[:n:n]
	for i, p := range taken {
		p.entry, p.position = c, i
	}
	s.waiting = slices.Clone(s.waiting[n:])
	s.leftOver = len(s.waiting) > 0
	s.restartOverdueTimer(s.delayAfter(c, gap))
	return taken, c, s.leftOver
}

// delayAfter returns how long the next entry waits for the entry c before it becomes overdue. Zero means that it waits
// until no entry is in flight. The caller holds mu.
func (s *Batcher) delayAfter(c *fsmpb.Command, gap time.Duration) time.Duration {
	switch {
	case gap > 0 && s.inFlight < maxOverlapping: // the followers can take entries that overlap
		return min(gap, maxRenewalDelay)
	case c.GetRenew() != nil: // renewals never wait indefinitely
		return maxRenewalDelay
	}
	return 0
}

// restartOverdueTimer makes the next entry overdue after delay, or never if delay is zero. The caller holds mu.
func (s *Batcher) restartOverdueTimer(delay time.Duration) {
	s.overdue = false
	if s.overdueTimer != nil {
		s.overdueTimer.Stop()
	}
	if delay == 0 {
		return
	}
	s.overdueTimer = time.AfterFunc(delay, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.overdue = true
		if len(s.waiting) > 0 {
			await.Signal(s.wake)
		}
	})
}

// mayBegin reports whether the next entry may begin now. It may if the last entry left proposals over. It also may if
// it is overdue or no entry is in flight, provided that it doesn't linger. The caller holds mu.
func (s *Batcher) mayBegin() bool {
	return s.leftOver || (s.overdue || s.inFlight == 0) && !s.lingers()
}

// ended records that an entry is no longer in flight, and wakes Run if the next entry may be due.
func (s *Batcher) ended() {
	s.mu.Lock()
	defer s.mu.Unlock()
	// At this limit, delayAfter made the next entry wait longer than the followers require. Now it may begin.
	if s.inFlight == maxOverlapping {
		s.overdue = true
	}
	s.inFlight--
	if (s.inFlight == 0 || s.overdue) && len(s.waiting) > 0 {
		await.Signal(s.wake)
	}
}

// due is mayBegin for a caller that doesn't hold mu.
func (s *Batcher) due() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mayBegin()
}

// Withdraw removes a proposal from the queue, and reports whether it was still there. If so, it will never be proposed
// and gets no verdict.
func (s *Batcher) Withdraw(p *Proposal) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.Index(s.waiting, p)
	if i >= 0 {
		s.waiting = slices.Delete(s.waiting, i, i+1)
	}
	return i >= 0
}

// Run proposes the entries that Propose could not propose immediately, until ctx is done.
func (s *Batcher) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.wake:
		}
		for more := s.due(); more; {
			gateErr := s.gate.Enter(ctx, s.class, gate.Bound)
			more = s.proposeNext(gateErr)
		}
	}
}

// proposeNow proposes the next entry on the request's own goroutine, which is quicker than waking Run. It returns false
// if Run is still needed, because the gate has no free slot or proposals are left.
func (s *Batcher) proposeNow() (done bool) {
	defer func() {
		// The HTTP server would recover from a panic, and the entry would then count as in flight for ever.
		// So panic again on a new goroutine, which ends the process.
		if p := recover(); p != nil {
			stack := debug.Stack()
			go panic(fmt.Sprintf("%v, while proposing\n%s", p, stack))
		}
	}()
	if !s.gate.EnterNow() {
		return false
	}
	more := s.proposeNext(nil)
	return !more
}

// proposeNext passes the next entry to Raft, if one may begin. gateErr is the result of entering the gate: if it is nil,
// the caller holds a gate slot, and otherwise the entry's proposals fail with that error. The proposals are chosen only
// now, so those withdrawn during the wait at the gate are left out. more reports whether proposals are left.
func (s *Batcher) proposeNext(gateErr error) (more bool) {
	taken, c, more := s.take()
	switch {
	case len(taken) == 0:
		if gateErr == nil {
			s.gate.Leave() // free the unused slot
		}
		return false
	case gateErr != nil:
		s.ended()
		s.answer(taken, Verdict{Err: gateErr})
		return more
	}
	propose := func() {
		s.passToRaft(c, func(v Verdict) {
			s.ended()
			s.answer(taken, v)
		})
	}
	if more {
		go propose() // Raft writes entries together if they are ready at the same time
	} else {
		propose()
	}
	return more
}

// answer sends each proposal its part of the verdict on their shared entry.
// The entry's outcome has a list of results for its kind of command, in the order of the proposals.
func (s *Batcher) answer(all []*Proposal, v Verdict) {
	renewals, writes, releases := v.Outcome.GetRenewals(), v.Outcome.GetWrites(), v.Outcome.GetReleases()
	for i, p := range all {
		s.inFlightBytes.Add(-p.size)
		switch n := len(p.command.GetRenew().GetRenewals()); {
		case v.Err != nil: // all proposals get the same error
		case p.command.GetRelease() != nil:
			if len(all) > 1 { // a single release is proposed unjoined, so the entry's whole outcome is its own
				v.Outcome = releases[i]
			}
		case n > 0: // a proposal of n renewals gets the next n results
			v.Outcome, renewals = &fsmpb.Outcome{Renewals: renewals[:n]}, renewals[n:]
		default: // a write
			v.Outcome = writes[i]
		}
		p.Done <- v
	}
}
