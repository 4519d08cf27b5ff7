package copies

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"fencepost/cluster/datadir"
	"fencepost/cluster/internal/lifecycle"
)

// copyKey is the key in Raft's stable store under which a simulated node keeps the evidence that it is a copy. A
// simulated node has no data directory (identity.Dir is nil). A real node keeps the evidence in its identity file,
// node.json, as the field Copy.
const copyKey = "copy"

// Guard keeps this node out of elections once it is known to be a copy: a process that runs on a copy of a
// member's data directory. It also sends and answers the probes by which copies are found (probes.go).
//
// A copy lacks the entries that the member has acknowledged since the copying, so its vote could elect a leader
// without those writes (P9). Later, when the member is down, the copy may be unable to find out what it is. So it
// stores the finding on disk, and abstains until a leader has brought it up to date and recorded it as the
// member.
//
// Of two twins, the one that outranks the other has the better claim to the id: its log is newer, or the logs are
// equal and only the other is known to be a copy.
type Guard struct {
	cfg      Config
	identity *lifecycle.Identity
	life     *lifecycle.Phase
	notices  notices // short-lived warnings about members, for the status
	boot     string  // this process's boot id: random, and new at each start, so it tells twins apart
	witness  witness // the results of looking for other members' twins, at their request (clones.go)

	// storing is a lock, held while evidence is changed and saved. It is a channel, because waiting for a mutex would
	// stop the simulator's fake clock.
	storing  chan struct{}
	evidence atomic.Pointer[string] // why this node is a copy; nil if it is not one
}

// Config holds the node's settings that this package needs.
type Config struct {
	Logger             hclog.Logger
	RaftAddr, HTTPAddr string                      // the addresses that this node advertises
	URL                func(address string) string // returns the URL of the API at a host:port
}

// NewGuard returns the guard of a node. Call Load before Raft starts.
func NewGuard(cfg Config, id *lifecycle.Identity, life *lifecycle.Phase) *Guard {
	return &Guard{cfg: cfg, identity: id, life: life, boot: datadir.RandomHex(8), storing: make(chan struct{}, 1)}
}

// BootID returns this process's boot id.
func (g *Guard) BootID() string { return g.boot }

// Notice returns a recent warning about the member with this id, such as that a copy of it runs, or "".
func (g *Guard) Notice(id string) string { return g.notices.get(id) }

// Load reads whether an earlier run has marked this node as a copy. It must be called before Raft starts.
func (g *Guard) Load(store raft.StableStore) {
	why := g.identity.Get().Copy
	if g.identity.Dir == nil {
		stored, _ := store.Get([]byte(copyKey)) // "not found" is the only error
		why = string(stored)
	}
	if why != "" {
		g.evidence.Store(&why)
		g.cfg.Logger.Error(g.Abstains().Error())
	}
}

// save stores the evidence that this node is a copy. "" clears it.
func (g *Guard) save(mb *lifecycle.Member, why string) error {
	if g.identity.Dir == nil {
		return mb.Store.Set([]byte(copyKey), []byte(why))
	}
	return g.identity.Update(func(id *datadir.Identity) { id.Copy = why })
}

// Abstains returns an error that explains why this node takes no part in elections, or nil if it is not a copy.
func (g *Guard) Abstains() error {
	why := g.evidence.Load()
	if why == nil {
		return nil
	}
	return fmt.Errorf("this node is a copy and does not vote: %s. Stop it and delete its data directory. "+
		"If it is meant to replace the other one, stop that: a leader then brings this one up to date and records it", *why)
}

// markCopy marks this node as a copy, with why as the evidence. A leader is never marked: either it has all
// writes, or it is about to be deposed.
func (g *Guard) markCopy(mb *lifecycle.Member, why string) {
	g.storing <- struct{}{}
	defer func() { <-g.storing }()
	if g.evidence.Load() != nil || mb.Raft.State() == raft.Leader {
		return
	}
	g.evidence.Store(&why)
	if err := g.save(mb, why); err != nil {
		g.cfg.Logger.Error("storing that this node is a copy failed: do not restart it", "error", err)
	}
	g.cfg.Logger.Error(g.Abstains().Error())
}

// MarkMember clears the mark of a copy. It is called once the leader has recorded this node as the member, and
// the node has caught up.
func (g *Guard) MarkMember(mb *lifecycle.Member) {
	g.storing <- struct{}{}
	defer func() { <-g.storing }()
	if g.evidence.Load() == nil {
		return
	}
	if err := g.save(mb, ""); err != nil {
		g.cfg.Logger.Error("storing that this node is no longer a copy failed", "error", err)
		return
	}
	g.evidence.Store(nil)
	g.cfg.Logger.Info("this node has caught up and is recorded, so it votes again")
}

// self returns the description that this process gives in answer to a probe.
func (g *Guard) self(mb *lifecycle.Member) process {
	server, _ := mb.Server(g.identity.Get().ID)
	return process{Boot: g.boot, Log: ownLogEnd(mb), Recorded: server.Address, Copy: g.evidence.Load() != nil}
}

// AnswerProbe returns the description of this process, as JSON. id and from are the sender's member id and advertised
// address. question is a probeNote with these fields:
//   - From is the sender's boot id.
//   - Copy, if set, is the boot id of a process that the sender has found to be a copy. Why is the evidence.
//   - FindTwin asks this node to look for a twin of the sender (clones.go).
func (e electionGuard) AnswerProbe(id raft.ServerID, from raft.ServerAddress, question []byte) ([]byte, error) {
	g := e.Guard
	mb := g.life.Member()
	if mb == nil {
		return nil, errors.New("this node is starting")
	}
	var note probeNote
	_ = json.Unmarshal(question, &note) // Transport.Identify sends no note
	switch {
	case note.Copy == g.boot: // the sender has found this process to be a copy
		g.markCopy(mb, note.Why[:min(len(note.Why), maxNoticeBytes)])
	case string(id) == g.identity.Get().ID && note.From != "" && note.From != g.boot: // the sender is a twin
		g.notices.set(string(id), copyNotice(from))
	}
	answer := g.self(mb)
	answer.HasMajority = e.monitor.HasMajority()
	if note.FindTwin {
		answer.Twin = g.twinOf(mb, id, from, note.From)
	}
	if answer.Twin != nil {
		g.notices.set(string(id), copyNotice(from))
	}
	return json.Marshal(answer)
}

// probe asks the process at an address to describe itself. It fails unless that process has this member id.
func (g *Guard) probe(ctx context.Context, mb *lifecycle.Member, id raft.ServerID, at raft.ServerAddress) (process, error) {
	return sendProbe(ctx, mb, id, at, probeNote{From: g.boot})
}

// AskHasMajority asks the follower s whether it reaches a majority without its leader. It returns nil if s does not
// answer, does not know, or is a copy.
func (g *Guard) AskHasMajority(ctx context.Context, mb *lifecycle.Member, s raft.Server) *bool {
	follower, err := g.probe(ctx, mb, s.ID, s.Address)
	if err != nil || follower.Copy {
		return nil
	}
	return follower.HasMajority
}

// tellCopy tells process p that it is a copy, with why as the evidence. It reports whether p now abstains.
func (g *Guard) tellCopy(ctx context.Context, mb *lifecycle.Member, id raft.ServerID, p process, why string) bool {
	if p.Copy { // p knows already
		return true
	}
	// p.at is the address at which p has answered. The check below makes sure that the same process answers again.
	answer, err := sendProbe(ctx, mb, id, p.at, probeNote{From: g.boot, Copy: p.Boot, Why: why})
	return err == nil && answer.is(p) && answer.Copy
}

// YieldsToTwin probes this node's own recorded address for a twin: another process with the same id. If there is
// one, the process with the weaker claim to the id is marked as a copy. It reports whether that is this process.
func (g *Guard) YieldsToTwin(ctx context.Context, mb *lifecycle.Member) bool {
	id, recorded := raft.ServerID(g.identity.Get().ID), g.self(mb).Recorded
	if recorded == "" {
		return false
	}
	twin, err := g.probe(ctx, mb, id, recorded)
	if err != nil || twin.Boot == g.boot {
		return false
	}
	if g.self(mb).outranks(twin) {
		g.tellCopy(ctx, mb, id, twin, twinEvidence(raft.ServerAddress(g.cfg.RaftAddr)))
		return false
	}
	g.markCopy(mb, twinEvidence(recorded))
	return true
}

// twinEvidence returns the reason that a copy is given for being one.
func twinEvidence(at raft.ServerAddress) string {
	return fmt.Sprintf("another node with its identity has answered at %s", at)
}

// copyNotice returns the warning that the status shows for a member whose copy is running.
func copyNotice(at raft.ServerAddress) string {
	return fmt.Sprintf("a copy of its data runs with the Raft address %s. Stop the copy and delete its data directory", at)
}
