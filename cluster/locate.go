package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
	"fencepost/cluster/transport"
	"fencepost/internal/peers"
)

// takeOverAfter is how long a member must be silent before a leader sends its entries to a stale
// copy. It outlasts a restart of the member. Safety does not depend on it.
const takeOverAfter = 10 * time.Second

// forgetEvery is how often a locator drops what is outdated.
const forgetEvery = 250 * time.Millisecond

// locator decides which process speaks for a member. Only that one is sent the member's messages,
// and only that one gets votes under its id. So two of them never count towards one majority.
type locator struct {
	cfg    *Config
	life   *lifecycle
	copies *copyGuard

	mu       sync.Mutex                           // guards what follows
	speakers map[raft.ServerID]raft.ServerAddress // what the chosen processes advertise
	checking map[raft.ServerID]bool               // candidates that are being located
	term     uint64                               // the last in which this node was seen to lead,
	ledSince time.Time                            // and since when
}

func newLocator(cfg *Config, life *lifecycle, copies *copyGuard) *locator {
	return &locator{cfg: cfg, life: life, copies: copies, speakers: map[raft.ServerID]raft.ServerAddress{}, checking: map[raft.ServerID]bool{}}
}

// A location is the result of probing the addresses that a member may have.
type location struct {
	answers  []process // in the order of the addresses
	failures map[raft.ServerAddress]error
	speaker  *process // one of the answers; nil: none may speak for the member
	stale    error    // why the best of the answers may not; it wraps peers.ErrStaleCopy
}

// answerAt returns who has answered at an address.
func (l location) answerAt(at raft.ServerAddress) (process, error) {
	if i := slices.IndexFunc(l.answers, func(p process) bool { return p.at == at }); i >= 0 {
		return l.answers[i], nil
	}
	return process{}, l.failures[at]
}

// locate probes a member's recorded address, its route and some hints, and sets its route. Of several
// processes it chooses the one with the newest log, or else the first, and tells the others that they are copies.
func (lo *locator) locate(ctx context.Context, mb *member, s raft.Server, hints ...raft.ServerAddress) location {
	routes, _ := mb.transport.Routes()
	known := knowledgeOf(mb, s.ID)
	found := lo.probeAll(ctx, mb, s.ID, append([]raft.ServerAddress{s.Address, routes[s.ID]}, hints...))
	if len(found.answers) == 0 {
		// A route stays: the process there may have acknowledged entries, and only be restarting.
		return found
	}
	best := found.answers[0]
	for _, p := range found.answers {
		if p.outranks(best) {
			best = p
		}
	}
	for _, p := range found.answers {
		if !p.is(best) {
			lo.copies.tellCopy(ctx, mb, s.ID, p, twinEvidence(best.at))
		}
	}
	if why := known.staleness(best); why != "" {
		abstains := lo.copies.tellCopy(ctx, mb, s.ID, best, why)
		if best.at != s.Address && !(abstains && lo.mayCatchUp(mb, s.ID, best.at == routes[s.ID])) {
			mb.transport.SetRoute(s.ID, "")
			found.stale = fmt.Errorf("%w answers at %s: %s", peers.ErrStaleCopy, best.at, why)
			return found
		}
	}
	found.speaker = &best
	lo.choose(mb, s, best, routes[s.ID])
	return found
}

// probeAll leaves out empty and repeated addresses.
func (lo *locator) probeAll(ctx context.Context, mb *member, id raft.ServerID, addresses []raft.ServerAddress) location {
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

// knowledge is what this node knows of a member at one moment. That moment must precede the probes,
// which can take seconds. Otherwise a member that has moved and caught up meanwhile would look stale.
type knowledge struct {
	ownLog logEnd
	server raft.Server // at least as new as ownLog
	// Only committed entries count: a later leader may have made the member drop the others.
	acknowledged uint64
}

func knowledgeOf(mb *member, id raft.ServerID) (k knowledge) {
	k.ownLog = mb.logEnd()
	k.server, _ = mb.server(string(id))
	k.acknowledged = min(mb.raft.CommitIndex(), mb.transport.Matched(id, mb.raft.CurrentTerm()))
	return k
}

// staleness is the evidence that a process lacks entries that the member has had; "": there is none.
func (k knowledge) staleness(p process) string {
	s, acknowledged := k.server, k.acknowledged
	unknown := transport.NoAddress(s.ID)
	missedMove := s.Address != "" && p.at != s.Address && p.Recorded != s.Address && p.Recorded != "" && p.Recorded != unknown && s.Address != unknown
	switch {
	case !p.described():
		return ""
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
func (lo *locator) mayCatchUp(mb *member, id raft.ServerID, alreadyRouted bool) bool {
	term := mb.raft.CurrentTerm()
	if !mb.leads(term) {
		return false
	}
	lo.mu.Lock()
	if lo.term != term {
		lo.term, lo.ledSince = term, time.Now()
	}
	waited := time.Since(lo.ledSince) >= takeOverAfter
	lo.mu.Unlock()
	return alreadyRouted || waited && !mb.transport.Replicates(id, takeOverAfter)
}

func (lo *locator) choose(mb *member, s raft.Server, p process, formerRoute raft.ServerAddress) {
	route := p.at
	if route == s.Address {
		route = ""
	}
	if route != "" && route != formerRoute {
		lo.cfg.Logger.Info("found a member at a new address", "id", s.ID, "recorded", s.Address, "raft", route)
	}
	mb.transport.SetRoute(s.ID, route)
	lo.mu.Lock()
	defer lo.mu.Unlock()
	lo.speakers[s.ID] = p.advertised
}

// forgetOutdated drops the routes of former members. Once a leader is known, it also has candidates
// at new addresses checked again: a member may have come back since.
func (lo *locator) forgetOutdated(ctx context.Context, mb *member) {
	for await.Sleep(ctx, forgetEvery) {
		routes, _ := mb.transport.Routes()
		for id := range routes {
			if _, member := mb.server(string(id)); !member {
				mb.transport.SetRoute(id, "")
			}
		}
		if lo.life.knowsLeader() {
			lo.mu.Lock()
			clear(lo.speakers)
			lo.mu.Unlock()
		}
	}
}

// CheckCandidate locates a candidate that is not at its recorded address, one at a time for each member.
func (lo *locator) CheckCandidate(id raft.ServerID, from raft.ServerAddress, done func(error)) {
	mb := lo.life.member.Load()
	if mb == nil {
		done(errors.New("this node is starting"))
		return
	}
	s, member := mb.server(string(id))
	lo.mu.Lock()
	allowed := !member || from == s.Address || from == lo.speakers[id] // Raft itself decides about non-members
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
		go func() { // ends with the node
			err := lo.locate(lo.life.closed, mb, s, from).speaksAt(from)
			lo.mu.Lock()
			delete(lo.checking, id)
			lo.mu.Unlock()
			done(err)
		}()
	}
}

// electionGuard is what the transport asks before this node or another takes part in an election.
type electionGuard struct {
	*copyGuard
	*locator
}

// speaksAt is nil if the process that advertises this address speaks for the member.
func (l location) speaksAt(advertised raft.ServerAddress) error {
	switch {
	case l.stale != nil:
		return l.stale
	case l.speaker == nil:
		return fmt.Errorf("it does not answer at %s: %w", advertised, l.failures[advertised])
	case l.speaker.advertised != advertised:
		return errors.New(twinEvidence(l.speaker.at))
	}
	return nil
}
