package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"fencepost/cluster/datadir"
)

// copyKey is where a simulated node, which has no node.json, has Identity.Copy in its stable store.
const copyKey = "copy"

// copyGuard keeps this node out of elections once it is known to be a copy of a member's data.
//
// A copy lacks what the member has acknowledged since it was made, so its vote could elect a leader
// without those writes (P9). It may be unable to find that out later, when the member is down. So it
// stores what it knows, and abstains until a leader has brought it up to date and recorded it.
type copyGuard struct {
	cfg      *Config
	identity *identity
	life     *lifecycle
	notices  *notices
	boot     string // see process.Boot
	witness  witness
	// hasMajority is peers.Monitor.HasMajority, which the answer to a probe carries.
	hasMajority func() *bool

	// storing holds one while why is changed and stored. A mutex would stop the simulator's fake time.
	storing chan struct{}
	why     atomic.Pointer[string] // the evidence; nil: this node is no copy
}

func newCopyGuard(cfg *Config, id *identity, life *lifecycle, notices *notices) *copyGuard {
	return &copyGuard{cfg: cfg, identity: id, life: life, notices: notices, boot: datadir.RandomHex(8), storing: make(chan struct{}, 1)}
}

// load must be called before Raft starts.
func (g *copyGuard) load(store raft.StableStore) {
	why := g.identity.get().Copy
	if g.identity.dir == nil {
		stored, _ := store.Get([]byte(copyKey)) // "not found" is the only error
		why = string(stored)
	}
	if why != "" {
		g.why.Store(&why)
		g.cfg.Logger.Error(g.Abstains().Error())
	}
}

func (g *copyGuard) save(mb *member, why string) error {
	if g.identity.dir == nil {
		return mb.store.Set([]byte(copyKey), []byte(why))
	}
	return g.identity.update(func(id *datadir.Identity) { id.Copy = why })
}

// Abstains is nil unless this node is a copy.
func (g *copyGuard) Abstains() error {
	why := g.why.Load()
	if why == nil {
		return nil
	}
	return fmt.Errorf("this node is a copy and does not vote: %s. Stop it and delete its data directory. "+
		"If it is meant to replace the other one, stop that: a leader then brings this one up to date and records it", *why)
}

// markCopy makes this node abstain. A leader doesn't: it has all writes, or is about to be deposed.
func (g *copyGuard) markCopy(mb *member, why string) {
	g.storing <- struct{}{}
	defer func() { <-g.storing }()
	if g.why.Load() != nil || mb.raft.State() == raft.Leader {
		return
	}
	g.why.Store(&why)
	if err := g.save(mb, why); err != nil {
		g.cfg.Logger.Error("storing that this node is a copy failed: do not restart it", "error", err)
	}
	g.cfg.Logger.Error(g.Abstains().Error())
}

// markMember ends the abstention of a node that the leader has recorded, and that has caught up since.
func (g *copyGuard) markMember(mb *member) {
	g.storing <- struct{}{}
	defer func() { <-g.storing }()
	if g.why.Load() == nil {
		return
	}
	if err := g.save(mb, ""); err != nil {
		g.cfg.Logger.Error("storing that this node is no longer a copy failed", "error", err)
		return
	}
	g.why.Store(nil)
	g.cfg.Logger.Info("this node has caught up and is recorded, so it votes again")
}

// self describes this process.
func (g *copyGuard) self(mb *member) process {
	server, _ := mb.server(g.identity.get().ID)
	return process{Boot: g.boot, Log: mb.logEnd(), Recorded: server.Address, Copy: g.why.Load() != nil}
}

// AnswerProbe describes this process to another one, and learns what that knows about it.
func (g *copyGuard) AnswerProbe(id raft.ServerID, from raft.ServerAddress, question []byte) ([]byte, error) {
	mb := g.life.member.Load()
	if mb == nil {
		return nil, errors.New("this node is starting")
	}
	var note probeNote
	_ = json.Unmarshal(question, &note) // older nodes send none
	switch {
	case note.Copy == g.boot:
		g.markCopy(mb, note.Why[:min(len(note.Why), maxReasonBytes)])
	case string(id) == g.identity.get().ID && note.From != "" && note.From != g.boot:
		g.notices.set(string(id), copyNotice(from))
	}
	answer := g.self(mb)
	answer.HasMajority = g.hasMajority()
	if note.FindTwin {
		answer.Twin = g.twinOf(mb, id, from, note.From)
	}
	if answer.Twin != nil {
		g.notices.set(string(id), copyNotice(from))
	}
	return json.Marshal(answer)
}

// probe asks the process at an address to describe itself.
func (g *copyGuard) probe(ctx context.Context, mb *member, id raft.ServerID, at raft.ServerAddress) (process, error) {
	return mb.probe(ctx, id, at, probeNote{From: g.boot})
}

// tellCopy tells another process that it is a copy. It returns whether that abstains now.
func (g *copyGuard) tellCopy(ctx context.Context, mb *member, id raft.ServerID, p process, why string) bool {
	if p.Copy || !p.described() {
		return p.Copy
	}
	told, err := mb.probe(ctx, id, p.at, probeNote{From: g.boot, Copy: p.Boot, Why: why})
	return err == nil && told.is(p) && told.Copy
}

// yieldsToTwin looks for another process with this node's id at its recorded address. If there is
// one, one of the two becomes the copy. True: this one has.
func (g *copyGuard) yieldsToTwin(ctx context.Context, mb *member) bool {
	id, recorded := raft.ServerID(g.identity.get().ID), g.self(mb).Recorded
	if recorded == "" {
		return false
	}
	twin, err := g.probe(ctx, mb, id, recorded)
	if err != nil || twin.Boot == g.boot {
		return false
	}
	if g.self(mb).outranks(twin) {
		g.tellCopy(ctx, mb, id, twin, twinEvidence(raft.ServerAddress(g.cfg.advertiseRaft())))
		return false
	}
	if !twin.described() && mb.inTouch() { // the logs can't be compared, and the leader has chosen this one
		return false
	}
	g.markCopy(mb, twinEvidence(recorded))
	return true
}

func twinEvidence(at raft.ServerAddress) string {
	return fmt.Sprintf("another node with its identity has answered at %s", at)
}

func copyNotice(at raft.ServerAddress) string {
	return fmt.Sprintf("a copy of its data runs with the Raft address %s. Stop the copy and delete its data directory", at)
}
