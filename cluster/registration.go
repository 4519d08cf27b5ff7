package cluster

import (
	"context"
	"errors"
	"slices"

	"fencepost/cluster/datadir"
	"fencepost/cluster/internal/await"
	"fencepost/cluster/internal/copies"
	"fencepost/cluster/internal/lifecycle"
	"fencepost/cluster/internal/logpace"
)

// register keeps this node's member record up to date: its addresses, its version, and the log format that it
// understands. It runs until ctx is done, or the node finds that it was removed.
//
// While the node hears no leader, it keeps asking the others to record it, and so learns whether it is still a
// member. Its own log can't tell: a removed node may receive the entry that removes it, but never learns that
// this entry was committed.
func (rg *registrar) register(ctx context.Context, mb *lifecycle.Member) {
	const problem = "the cluster does not record this node's addresses and version, so it is not ready"
	log := logpace.QuietProblems() // limits repeated warnings; quiet at first, while the node's API may be starting

	// Check every MemberCheckEvery, but more often until the first success, because other nodes wait for this
	// record.
	pause := lifecycle.MemberCheckEvery / 4
	for {
		err := rg.registerOnce(ctx, mb)
		refusal, refused := errors.AsType[joinRefusal](err)
		// "Unproven" means that this node did not answer at its advertised addresses. It arrives as a code from
		// another leader, or as ErrUnproven if this node leads. Note it, so that the node reports it and avoids
		// leading.
		if refusal.code == unprovenCode || errors.Is(err, ErrUnproven) {
			refused = true
			rg.addresses.noteRefusal(copies.AddressNotice(rg.cfg.HTTPAddr, rg.cfg.advertiseRaft(), err))
		}
		switch {
		case errors.Is(err, ErrRemoved):
			rg.leave(mb) // stops Raft for good
			return
		case err == nil:
			pause = lifecycle.MemberCheckEvery
			rg.addresses.unrecorded.Store(nil) // clears any noted refusal
		case refused && !rg.recorded(mb) && log.Due([]string{problem}):
			rg.cfg.Logger.Warn(problem, "why", err)
		}
		if !await.Sleep(ctx, pause) {
			return
		}
	}
}

// recorded reports whether this node's record and its address in Raft's configuration are up to date.
func (rg *registrar) recorded(mb *lifecycle.Member) bool {
	self := rg.cfg.ownRecord(rg.identity.Get())
	server, isMember := mb.Server(self.Id)
	return rg.machine.HasRecord(self) && isMember && string(server.Address) == self.RaftAddr
}

// registerOnce is one round of register. There is nothing to ask if the record is correct, the node has heard from
// the leader within the last second, and it is not marked as a copy (copies.Abstains returns nil). Otherwise it asks
// the leader to record this node. A copy that the leader accepts as the member loses its mark here (MarkMember).
func (rg *registrar) registerOnce(ctx context.Context, mb *lifecycle.Member) error {
	guard := rg.copies
	switch {
	case rg.recorded(mb) && mb.InTouch() && guard.Abstains() == nil:
		rg.rememberOthers()
		return nil
	// A twin with a better claim answers at the recorded address, so this node is a copy, and must not ask.
	case guard.YieldsToTwin(ctx, mb):
		return ErrNameInUse
	case rg.report.Status().IsLeader:
		err := rg.join(ctx, rg.cfg.ownRecord(rg.identity.Get()))
		if err != nil {
			rg.cfg.Logger.Debug("registering this node failed", "error", err)
			return err
		}
		guard.MarkMember(mb)
		return nil
	}
	if err := rg.askToJoin(ctx); err != nil {
		return err
	}
	if isCopy := guard.Abstains() != nil; !isCopy {
		return nil
	}
	// This node is marked as a copy, but the leader has accepted its record, and has answered with its own index
	// (recordedAtIndex). Clear the mark once this node has applied the log up to that index. The leader sends those
	// entries only to the process that it treats as the member.
	index := rg.recordedAtIndex.Load()
	if index > 0 && await.Until(ctx, lifecycle.MemberCheckEvery, func() bool { return rg.machine.Index.Load() >= index }) {
		guard.MarkMember(mb)
	}
	return nil
}

// rememberOthers stores the other members' URLs in the data directory (Identity.Known), for the next start. It does
// nothing until the node has caught up, because until then the URLs in its state may be older than the stored ones.
// It also does nothing once a recovery has replaced the cluster.
func (rg *registrar) rememberOthers() {
	if !rg.report.caughtUp() || rg.life.Replaced() != nil {
		return
	}
	id := rg.identity.Get()
	var known []string
	for _, m := range rg.machine.Members() {
		if m.Id != id.ID {
			known = append(known, rg.cfg.url(m.HttpAddr))
		}
	}
	if rg.identity.Dir == nil || len(known) == 0 || slices.Equal(id.Known, known) {
		return
	}
	if err := rg.identity.Update(func(id *datadir.Identity) { id.Known = known }); err != nil {
		rg.cfg.Logger.Warn("storing the addresses of the other members failed", "error", err)
	}
}
