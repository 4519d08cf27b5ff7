package copies

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
	"fencepost/cluster/internal/lifecycle"
)

// This file detects a clone: a copy of a node that also runs with the original's flags, and so advertises the same
// addresses. A clone may be unable to probe its original, because their common host name often resolves to the clone
// itself. So a node that hears no leader asks the other members, as witnesses, to probe its recorded address. If a
// witness finds another process with that id there (a twin), the asking node marks itself as a copy, unless it
// outranks the twin. A process outranks another if its log is newer, or if their logs are equal and only the other is
// known to be a copy.
//
// Processes are told apart by their boot id, process.Boot, which is random and new at each start. The methods below
// belong to Guard, the part of a node that keeps it out of elections if it is a copy.

// witness holds the latest twinCheck that this node has made for each member that asked for one.
type witness struct {
	mu   sync.Mutex // guards byID
	byID map[raft.ServerID]twinCheck
}

// A twinCheck is the result of probing a member's recorded address on behalf of a process with that member's id.
type twinCheck struct {
	askedBy string    // boot id of the process that asked
	twin    *process  // the other process that answered at the address; nil if there was none
	ended   time.Time // when the probe finished
	probing bool      // a probe is in progress, and the other fields are not set yet
}

// twinOf answers a request to act as a witness. The parameters describe the asking process: id is its member id, from
// is the Raft address that it advertises, and askedBy is its boot id.
//
// twinOf does not block. It starts a probe for the next call, and returns the twin that the previous probe found
// for the same asking process, or nil. That twin answered between two requests of the asking process, so both ran
// at the same time: they are not one node before and after a restart.
func (g *Guard) twinOf(mb *lifecycle.Member, id raft.ServerID, from raft.ServerAddress, askedBy string) *process {
	server, isMember := mb.Server(string(id))
	// A process that advertises another address is no clone. The leader deals with such copies (locate.go).
	if !isMember || from != server.Address {
		return nil
	}
	g.witness.mu.Lock()
	defer g.witness.mu.Unlock()
	last := g.witness.byID[id]
	if last.probing {
		return nil
	}
	if g.witness.byID == nil {
		g.witness.byID = map[raft.ServerID]twinCheck{}
	}
	g.witness.byID[id] = twinCheck{probing: true}
	go g.lookForTwin(mb, server, askedBy) // returns at the latest when the node is closed
	// Ignore a result that was for another process, or is too old.
	if last.askedBy != askedBy || time.Since(last.ended) > noticeTTL {
		return nil
	}
	return last.twin
}

// lookForTwin probes a member's recorded address, and stores the result for twinOf.
func (g *Guard) lookForTwin(mb *lifecycle.Member, server raft.Server, askedBy string) {
	p, err := g.probe(g.life.Closed, mb, server.ID, server.Address)
	seen := twinCheck{askedBy: askedBy, ended: time.Now()}
	if err == nil && p.Boot != askedBy {
		seen.twin = &p
	}
	g.witness.mu.Lock()
	defer g.witness.mu.Unlock()
	g.witness.byID[server.ID] = seen
}

// WatchForTwin runs until ctx is done or the node is removed. Every MemberCheckEvery, if this node neither leads
// nor has heard from the leader in that time, it asks all other members to look for a twin at its address.
func (g *Guard) WatchForTwin(ctx context.Context, mb *lifecycle.Member, timeout func() time.Duration) {
	for await.Sleep(ctx, lifecycle.MemberCheckEvery) && !g.life.Removed() {
		if mb.InTouch() {
			continue
		}
		round, cancel := context.WithTimeout(ctx, timeout())
		var wg sync.WaitGroup
		for _, s := range mb.Configuration().Servers {
			if string(s.ID) != g.identity.Get().ID {
				wg.Go(func() { g.askWitness(round, mb, s) })
			}
		}
		wg.Wait()
		cancel()
	}
}

// askWitness asks member s to look for a twin. If s has found one, this node marks itself as a copy, unless it
// has the better claim to the id.
func (g *Guard) askWitness(ctx context.Context, mb *lifecycle.Member, s raft.Server) {
	answer, err := sendProbe(ctx, mb, s.ID, s.Address, probeNote{From: g.boot, FindTwin: true})
	if err != nil || answer.Twin == nil {
		return
	}
	if self := g.self(mb); !self.outranks(*answer.Twin) {
		g.markCopy(mb, twinEvidence(answer.Twin.Recorded))
	}
}
