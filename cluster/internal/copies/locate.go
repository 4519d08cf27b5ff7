package copies

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
	"fencepost/cluster/internal/lifecycle"
	"fencepost/cluster/transport"
	"fencepost/internal/peers"
)

// takeOverAfter is how long a member must be unresponsive before an outdated copy may take its place. The leader then
// sends the member's entries to the copy. The delay is longer than a restart of the member takes. Safety does not
// depend on it.
const takeOverAfter = 10 * time.Second

// noRoute makes the transport use a member's recorded address.
const noRoute raft.ServerAddress = ""

// forgetEvery is how often ForgetOutdatedLocations runs.
const forgetEvery = 250 * time.Millisecond

// Locator finds members that have moved to another address, and decides which process speaks for a member when
// several have its id, because its data directory was copied.
//
// Only that process, the speaker, is sent the member's messages, and only it gets votes under the member's id. So
// two such processes never count towards one majority. If the speaker is not at the member's recorded address,
// the locator sets a route: an address that the transport uses instead.
//
// A probe's answer is a process. Its field at is the address that was probed, advertised is the address that it gives
// as its own, and Recorded is the member's address in that process's own Raft configuration.
type Locator struct {
	life   *lifecycle.Phase
	copies *Guard

	mu       sync.Mutex                           // guards the fields below
	speakers map[raft.ServerID]raft.ServerAddress // the address that each member's chosen speaker advertises
	checking map[raft.ServerID]bool               // members for which CheckCandidate is probing
	term     uint64                               // the last term in which mayCatchUp saw this node lead
	ledSince time.Time                            // when mayCatchUp first saw this node lead in that term
}

// NewLocator returns the locator of the node that has this Guard.
func NewLocator(copies *Guard) *Locator {
	return &Locator{life: copies.life, copies: copies, speakers: map[raft.ServerID]raft.ServerAddress{}, checking: map[raft.ServerID]bool{}}
}

// A location is the result of probing the addresses that a member may have.
type location struct {
	answers      []process                    // the processes that answered, in the order of the addresses
	failures     map[raft.ServerAddress]error // the error for each address that did not answer
	speaker      *process                     // one of answers; nil if none may speak for the member
	outdatedCopy error                        // set if even the best answer is an outdated copy; wraps peers.ErrStaleCopy
}

// answerAt returns the process that answered at an address, or the error of the probe.
func (l location) answerAt(at raft.ServerAddress) (process, error) {
	if i := slices.IndexFunc(l.answers, func(p process) bool { return p.at == at }); i >= 0 {
		return l.answers[i], nil
	}
	return process{}, l.failures[at]
}

// locate finds the speaker for member s, and routes the member's messages to it. It probes the member's recorded
// address, its current route, and the addresses in hints. If several processes answer, it chooses the one with
// the newest log, or the first among equals, and tells the others that they are copies.
func (lo *Locator) locate(ctx context.Context, mb *lifecycle.Member, s raft.Server, hints ...raft.ServerAddress) location {
	routes, _ := mb.Transport.Routes()
	known := knowledgeOf(mb, s.ID)
	found := lo.probeAll(ctx, mb, s.ID, append([]raft.ServerAddress{s.Address, routes[s.ID]}, hints...))
	if len(found.answers) == 0 {
		// Keep any route: the process there may have acknowledged entries, and may only be restarting.
		return found
	}
	best := found.answers[0]
	for _, p := range found.answers {
		if p.outranks(best) {
			best = p
		}
	}
	for _, p := range found.answers {
		if !p.is(best) { // one process may answer at several addresses
			lo.copies.tellCopy(ctx, mb, s.ID, p, twinEvidence(best.at))
		}
	}
	// Even the best process is a copy if it lacks entries that the member has had, so tell it that.
	if why := known.whyOutdated(best); why != "" {
		abstains := lo.copies.tellCopy(ctx, mb, s.ID, best, why)
		// At the recorded address, such a copy is still the speaker. Elsewhere it is refused, unless it now abstains
		// and this node may bring it up to date.
		if best.at != s.Address && !(abstains && lo.mayCatchUp(mb, s.ID, best.at == routes[s.ID])) {
			mb.Transport.SetRoute(s.ID, noRoute)
			found.outdatedCopy = fmt.Errorf("%w answers at %s: %s", peers.ErrStaleCopy, best.at, why)
			return found
		}
	}
	found.speaker = &best
	lo.choose(mb, s, best, routes[s.ID])
	return found
}

// probeAll probes the addresses concurrently, skipping empty and repeated ones. It chooses no speaker.
func (lo *Locator) probeAll(ctx context.Context, mb *lifecycle.Member, id raft.ServerID, addresses []raft.ServerAddress) location {
	answers, errs := make([]process, len(addresses)), make([]error, len(addresses))
	skipped := func(i int) bool { return addresses[i] == "" || slices.Contains(addresses[:i], addresses[i]) }
	var wg sync.WaitGroup
	for i, at := range addresses {
		if !skipped(i) {
			wg.Go(func() { answers[i], errs[i] = lo.copies.probe(ctx, mb, id, at) })
		}
	}
	wg.Wait()
	found := location{failures: map[raft.ServerAddress]error{}}
	for i, at := range addresses {
		switch {
		case skipped(i):
		case errs[i] != nil:
			found.failures[at] = errs[i]
		default:
			found.answers = append(found.answers, answers[i])
		}
	}
	return found
}

// knowledge is what this node knows about a member at one moment, by which it judges whether a process is
// outdated. It must be gathered before the probes, which can last seconds. Otherwise a member that moves and catches
// up during the probes would look outdated.
type knowledge struct {
	ownLog logEnd      // the end of this node's log
	server raft.Server // the member's entry in Raft's configuration; at least as new as ownLog
	// acknowledged is the highest committed index that the member has acknowledged to this node. Uncommitted
	// entries don't count, because a later leader may have made the member drop them.
	acknowledged uint64
}

func knowledgeOf(mb *lifecycle.Member, id raft.ServerID) (k knowledge) {
	k.ownLog = ownLogEnd(mb)
	k.server, _ = mb.Server(string(id))
	k.acknowledged = min(mb.Raft.CommitIndex(), mb.Transport.Matched(id, mb.Raft.CurrentTerm()))
	return k
}

// whyOutdated returns the evidence that process p lacks entries that the member has had, or "" if there is none.
func (k knowledge) whyOutdated(p process) string {
	s, acknowledged := k.server, k.acknowledged
	placeholder := transport.NoAddress(s.ID) // of a member whose address another has taken
	isKnown := func(at raft.ServerAddress) bool { return at != "" && at != placeholder }
	missedMove := isKnown(s.Address) && isKnown(p.Recorded) && p.at != s.Address && p.Recorded != s.Address
	switch {
	case p.Copy:
		return "it was found to be a copy, and has not caught up since"
	case p.Log.Index < acknowledged:
		return fmt.Sprintf("its log ends at entry %d, but its identity has acknowledged entry %d", p.Log.Index, acknowledged)
	case missedMove && k.ownLog.newerThan(p.Log):
		return fmt.Sprintf("its data is from before its identity moved to %s", s.Address)
	}
	return ""
}

// mayCatchUp reports whether this node may send a member's entries to an outdated copy that abstains. Only a
// leader may, because only it has everything that the copy lacks. The copy's answers count for nothing while it
// abstains.
//
// If the entries already go to the copy (alreadyRouted), they may continue to. Otherwise this node must have led for
// takeOverAfter, and the member must have answered no append for as long.
func (lo *Locator) mayCatchUp(mb *lifecycle.Member, id raft.ServerID, alreadyRouted bool) bool {
	term := mb.Raft.CurrentTerm()
	if !mb.Leads(term) {
		return false
	}
	lo.mu.Lock()
	if lo.term != term {
		lo.term, lo.ledSince = term, time.Now()
	}
	waited := time.Since(lo.ledSince) >= takeOverAfter
	lo.mu.Unlock()
	return alreadyRouted || waited && !mb.Transport.Replicates(id, takeOverAfter)
}

// choose makes p the speaker for member s. It sets a route to p, or clears the route if p is at the recorded
// address.
func (lo *Locator) choose(mb *lifecycle.Member, s raft.Server, p process, formerRoute raft.ServerAddress) {
	route := p.at
	if route == s.Address {
		route = noRoute
	}
	if route != noRoute && route != formerRoute {
		lo.copies.cfg.Logger.Info("found a member at a new address", "id", s.ID, "recorded", s.Address, "raft", route)
	}
	mb.Transport.SetRoute(s.ID, route)
	lo.mu.Lock()
	defer lo.mu.Unlock()
	lo.speakers[s.ID] = p.advertised
}

// ForgetOutdatedLocations runs until ctx is done, and drops the routes of former members. While a leader is known, it
// also forgets the chosen speakers. So in the next election, a candidate at a new address is checked again: the real
// member may have come back by then.
func (lo *Locator) ForgetOutdatedLocations(ctx context.Context, mb *lifecycle.Member) {
	for await.Sleep(ctx, forgetEvery) {
		routes, _ := mb.Transport.Routes()
		for id := range routes {
			if _, isMember := mb.Server(string(id)); !isMember {
				mb.Transport.SetRoute(id, noRoute)
			}
		}
		if lo.life.KnowsLeader() {
			lo.mu.Lock()
			clear(lo.speakers)
			lo.mu.Unlock()
		}
	}
}

// CheckCandidate decides whether a candidate with this member id, which advertises the address from, may be
// considered for a vote. It calls done with nil if so, and otherwise with the reason.
//
// A candidate that is neither at its recorded address nor the known speaker is located first, in the background.
// Only one such check runs for each member at a time.
func (lo *Locator) CheckCandidate(id raft.ServerID, from raft.ServerAddress, done func(error)) {
	mb := lo.life.Member()
	if mb == nil {
		done(errors.New("this node is starting"))
		return
	}
	s, isMember := mb.Server(string(id))
	lo.mu.Lock()
	allowed := !isMember || from == s.Address || from == lo.speakers[id] // Raft itself decides about non-members
	busy := lo.checking[id]
	if !allowed {
		lo.checking[id] = true
	}
	lo.mu.Unlock()
	switch {
	case allowed:
		done(nil)
	case busy:
		done(fmt.Errorf("its address %s is being checked", from))
	default:
		go func() { // returns at the latest when the node is closed
			err := lo.locate(lo.life.Closed, mb, s, from).speaksAt(from)
			lo.mu.Lock()
			delete(lo.checking, id)
			lo.mu.Unlock()
			done(err)
		}()
	}
}

// electionGuard combines the checks that the transport makes in an election: whether this node is a copy, and
// whether a candidate speaks for its member.
type electionGuard struct {
	*Guard
	*Locator
	monitor *peers.Monitor // tells whether this follower reaches a majority without its leader, for the answers to probes
}

// ElectionGuard returns the checks that the transport makes in elections, and its answers to probes.
func (lo *Locator) ElectionGuard(monitor *peers.Monitor) transport.Identity {
	return electionGuard{lo.copies, lo, monitor}
}

// speaksAt returns nil if the speaker is the process that advertises this address, and otherwise the reason why
// not.
func (l location) speaksAt(advertised raft.ServerAddress) error {
	switch {
	case l.outdatedCopy != nil:
		return l.outdatedCopy
	case l.speaker == nil:
		return fmt.Errorf("it does not answer at %s: %w", advertised, l.failures[advertised])
	case l.speaker.advertised != advertised:
		return errors.New(twinEvidence(l.speaker.at))
	}
	return nil
}
