// Package batch is group commit: it puts writes, or renewals, that arrive together into one entry of the log.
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

// lingerTime is how long after the start of an entry the commands that can wait start no other. An entry costs
// the nodes as much as nine renewals in it. It is less than renewalPatience, so the longest wait stays the same.
const lingerTime = 50 * time.Millisecond

// maxOverlapping is how many entries may be in flight because followers are distant. It leaves most of the gate to others.
const maxOverlapping = 40

// A Batcher collects commands of one kind while an entry of theirs is in flight, and puts them
// into the next one together. With no entry in flight, a command is proposed at once, unless it can wait.
type Batcher struct {
	class    gate.Class // of the entries
	gate     *gate.Gate
	handOver HandOver
	bytes    *atomic.Int64        // in flight; the size of a proposal is subtracted when it is answered
	gap      func() time.Duration // how soon the followers can be sent another entry; zero: after a commit
	// join makes one command of the first that wait, and says of how many.
	join func(waiting []*Proposal) (*fsmpb.Command, int)
	wake chan struct{} // buffer of one: it may be time for the next entry

	mu       sync.Mutex  // guards what follows
	waiting  []*Proposal // by rank
	inFlight int         // entries
	more     bool        // the last entry had no room for all that waited, so the next one may begin at once

	overdueTimer *time.Timer // sets overdue; started when an entry begins, and nil until first needed
	overdue      bool        // it has run out, so the next entry may begin at once

	lingerUntil time.Time   // lingerTime after the beginning of the last entry
	linger      *time.Timer // wakes Run then; nil until a proposal needs it
}

// Urgency says how soon a command needs its entry.
type Urgency struct {
	Rank    uint64 // the lowest goes first, and among equals who came first
	CanWait bool   // up to lingerTime, for others to share the entry
}

// A Proposal is a command that can share its entry.
type Proposal struct {
	command *fsmpb.Command
	urgency Urgency
	size    int64
	Done    chan Verdict   // buffer of one
	entry   *fsmpb.Command // that it was put into; nil: it waits
	place   int            // among the writes of the entry
}

// A Verdict is what became of an entry, or of one proposal in it.
type Verdict struct {
	Outcome *fsmpb.Outcome
	Index   uint64 // public, of the entry
	Stamped time.Time
	Err     error // in place of the others
}

// HandOver gives Raft a command that has a slot of the gate. It gives the slot back, and then calls ended.
type HandOver func(c *fsmpb.Command, ended func(Verdict))

// New returns a Batcher, whose Run method the caller must run. join is JoinWrites, JoinRenewals or JoinReleases.
// The fields of Batcher explain the other parameters.
func New(class gate.Class, join func([]*Proposal) (*fsmpb.Command, int), g *gate.Gate, handOver HandOver, bytes *atomic.Int64, gap func() time.Duration) *Batcher {
	return &Batcher{class: class, join: join, gate: g, handOver: handOver, bytes: bytes, gap: gap, wake: make(chan struct{}, 1)}
}

// Propose has a command wait for its entry. Its verdict comes through Done, unless it is withdrawn.
func (s *Batcher) Propose(c *fsmpb.Command, u Urgency, size int64) *Proposal {
	p := &Proposal{command: c, urgency: u, size: size, Done: make(chan Verdict, 1)}
	if s.add(p) && !s.proposeNow() {
		await.Signal(s.wake)
	}
	return p
}

// add queues a proposal behind all others of the same or a lower rank, and reports whether the next entry is due.
func (s *Batcher) add(p *Proposal) (due bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	at, _ := slices.BinarySearchFunc(s.waiting, p.urgency.Rank, func(w *Proposal, rank uint64) int {
		if w.urgency.Rank <= rank {
			return -1
		}
		return 1
	})
	s.waiting = slices.Insert(s.waiting, at, p)
	return (s.inFlight == 0 || s.overdue) && !s.lingers()
}

// lingers reports whether all proposals still wait for company, and then has Run woken in time. The caller has the lock.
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

// take removes what the next entry carries, and makes its command; nothing if no entry may begin. more: something is left.
func (s *Batcher) take() (taken []*Proposal, c *fsmpb.Command, more bool) {
	gap := s.gap()
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.waiting) == 0 || !s.mayBegin() {
		s.more = false
		return nil, nil, false
	}
	s.inFlight++
	s.lingerUntil = time.Now().Add(lingerTime)
	s.linger = nil // if it still fires, Run finds nothing due
	c, n := s.join(s.waiting)
	taken = s.waiting[:n:n]
	for i, p := range taken {
		p.entry, p.place = c, i
	}
	s.waiting = slices.Clone(s.waiting[n:])
	s.more = len(s.waiting) > 0
	s.restartOverdueTimer(s.delayAfter(c, gap))
	return taken, c, s.more
}

// delayAfter returns how long the next entry waits for the entry c before it becomes overdue. Zero means that it waits
// until no entry is in flight. The caller holds mu.
func (s *Batcher) delayAfter(c *fsmpb.Command, gap time.Duration) time.Duration {
	switch {
	case gap > 0 && s.inFlight < maxOverlapping:
		return min(gap, maxRenewalDelay)
	case c.GetRenew() != nil:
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

// mayBegin says the same as due. The caller has the lock.
func (s *Batcher) mayBegin() bool { return s.more || (s.overdue || s.inFlight == 0) && !s.lingers() }

// ended says that an entry is over.
func (s *Batcher) ended() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.inFlight == maxOverlapping { // the next entry has waited for this one's place
		s.overdue = true
	}
	s.inFlight--
	if (s.inFlight == 0 || s.overdue) && len(s.waiting) > 0 {
		await.Signal(s.wake)
	}
}

// due says whether it is time for the next entry.
func (s *Batcher) due() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mayBegin()
}

// Withdraw says whether the proposal was still waiting. Then it will not happen.
func (s *Batcher) Withdraw(p *Proposal) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.Index(s.waiting, p)
	if i >= 0 {
		s.waiting = slices.Delete(s.waiting, i, i+1)
	}
	return i >= 0
}

// Run proposes what waits until ctx ends. An entry waits for the ones before it, unless
// more waits than it can carry, or its patience has run out.
func (s *Batcher) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.wake:
		}
		for more := s.due(); more; {
			more = s.proposeNext(s.gate.Enter(ctx, s.class, gate.Bound))
		}
	}
}

// proposeNow does what Run does, in the goroutine of a request: to wake another one takes longer. done is
// false if Run is needed nevertheless, because the gate has no free slot, or more is left.
func (s *Batcher) proposeNow() (done bool) {
	defer func() {
		if p := recover(); p != nil { // HTTP handlers survive a panic, and the entry would be in flight for ever
			stack := debug.Stack()
			go panic(fmt.Sprintf("%v, while proposing\n%s", p, stack))
		}
	}()
	return s.gate.EnterNow() && !s.proposeNext(nil)
}

// proposeNext passes the next entry to Raft, if one may begin. gateErr is the result of entering the gate: if it is nil,
// the caller holds a gate slot, and otherwise the entry's proposals fail with that error. The proposals are chosen only
// now, so those withdrawn during the wait at the gate are left out. more reports whether proposals are left.
func (s *Batcher) proposeNext(gateErr error) (more bool) {
	taken, c, more := s.take()
	switch {
	case len(taken) == 0:
		if gateErr == nil {
			s.gate.Leave()
		}
		return false
	case gateErr != nil:
		s.ended()
		s.answer(taken, Verdict{Err: gateErr})
		return more
	}
	propose := func() {
		s.handOver(c, func(v Verdict) {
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

// answer gives each proposal its part of the verdict on their entry.
func (s *Batcher) answer(all []*Proposal, v Verdict) {
	renewals, writes, releases := v.Outcome.GetRenewals(), v.Outcome.GetWrites(), v.Outcome.GetReleases()
	for i, p := range all {
		s.bytes.Add(-p.size)
		switch n := len(p.command.GetRenew().GetRenewals()); {
		case v.Err != nil:
		case p.command.GetRelease() != nil:
			if len(all) > 1 { // see JoinReleases
				v.Outcome = releases[i]
			}
		case n > 0:
			v.Outcome, renewals = &fsmpb.Outcome{Renewals: renewals[:n]}, renewals[n:]
		default:
			v.Outcome = writes[i]
		}
		p.Done <- v
	}
}
