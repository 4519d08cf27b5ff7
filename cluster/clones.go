package cluster

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
)

// A clone with its original's flags may be unable to reach the original: its own name often resolves
// to itself. So a node that hears no leader asks the other members, as witnesses, who answers at its
// recorded address.

// witness remembers what this node has seen at the addresses of the members that have asked.
type witness struct {
	mu   sync.Mutex // guards byID
	byID map[raft.ServerID]twinCheck
}

// A twinCheck is the result of probing a member's recorded address for a process with that id.
type twinCheck struct {
	askedBy string   // the process.Boot of that process
	twin    *process // another process that has answered there; nil: none
	ended   time.Time
	probing bool // the next probe is under way
}

// twinOf returns the other process that has answered at a member's address since the asking process
// last asked, or nil. Both were then running at once, so they are not one node before and after a
// restart. It does not block, and begins the probe for the next call.
func (g *copyGuard) twinOf(mb *member, id raft.ServerID, from raft.ServerAddress, askedBy string) *process {
	server, member := mb.server(string(id))
	if !member || from != server.Address { // the leader locates a process with an address of its own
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
	go g.lookForTwin(mb, server, askedBy) // ends with the node
	if last.askedBy != askedBy || time.Since(last.ended) > noticeLife {
		return nil
	}
	return last.twin
}

func (g *copyGuard) lookForTwin(mb *member, server raft.Server, askedBy string) {
	p, err := g.probe(g.life.closed, mb, server.ID, server.Address)
	seen := twinCheck{askedBy: askedBy, ended: time.Now()}
	if err == nil && p.described() && p.Boot != askedBy {
		seen.twin = &p
	}
	g.witness.mu.Lock()
	defer g.witness.mu.Unlock()
	g.witness.byID[server.ID] = seen
}

// askWitnesses makes this node a copy if a member sees a process with the better claim at its address.
func (g *copyGuard) askWitnesses(ctx context.Context, mb *member, timeout func() time.Duration) {
	for await.Sleep(ctx, tendEvery) && !g.life.removed.Load() {
		if mb.inTouch() {
			continue
		}
		round, cancel := context.WithTimeout(ctx, timeout())
		var wg sync.WaitGroup
		for _, s := range mb.configuration().Servers {
			if string(s.ID) != g.identity.get().ID {
				wg.Go(func() { g.askWitness(round, mb, s) })
			}
		}
		wg.Wait()
		cancel()
	}
}

func (g *copyGuard) askWitness(ctx context.Context, mb *member, s raft.Server) {
	answer, err := mb.probe(ctx, s.ID, s.Address, probeNote{From: g.boot, FindTwin: true})
	if err != nil || answer.Twin == nil {
		return
	}
	if self := g.self(mb); !self.outranks(*answer.Twin) {
		g.markCopy(mb, twinEvidence(answer.Twin.Recorded))
	}
}
