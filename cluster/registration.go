package cluster

import (
	"context"
	"errors"
	"slices"
	"time"

	"fencepost/cluster/datadir"
	"fencepost/cluster/internal/await"
)

// register keeps this node's record with the others up to date: its addresses, and which commands
// it understands. While it hears no leader, it asks whether it is still a member. Its own log
// cannot tell: a removed node may get the entry that removes it, but does not learn that this was
// committed.
func (rg *registrar) register(ctx context.Context, mb *member) {
	const problem = "the cluster does not record this node's addresses and version, so it is not ready"
	log := problemLog{at: time.Now()} // quiet at first, while the node's own API may still be starting

	pause := tendEvery / 4 // until it is known, others wait for it
	for {
		err := rg.registerOnce(ctx, mb)
		refusal, refused := errors.AsType[joinRefusal](err)
		if refusal.code == unprovenCode || errors.Is(err, ErrUnproven) {
			refused = true
			rg.addresses.noteRefusal(addressNotice(rg.cfg.HTTPAddr, rg.cfg.advertiseRaft(), err))
		}
		switch {
		case errors.Is(err, ErrRemoved):
			rg.leave(mb)
			return
		case err == nil:
			pause = tendEvery
			rg.addresses.unrecorded.Store(nil)
		case refused && !rg.recorded(mb) && log.due([]string{problem}):
			rg.cfg.Logger.Warn(problem, "why", err)
		}
		if !await.Sleep(ctx, pause) {
			return
		}
	}
}

// recorded reports whether this node's record and its address in Raft's configuration are up to date.
func (rg *registrar) recorded(mb *member) bool {
	self := rg.cfg.ownRecord(rg.identity.get())
	server, member := mb.server(self.Id)
	return registered(rg.machine, self) && member && string(server.Address) == self.RaftAddr
}

func (rg *registrar) registerOnce(ctx context.Context, mb *member) error {
	copies := rg.copies
	switch {
	case rg.recorded(mb) && mb.inTouch() && copies.Abstains() == nil:
		rg.rememberOthers()
		return nil
	case copies.yieldsToTwin(ctx, mb): // a leader of an older version would record it
		return ErrNameInUse
	case rg.report.Status().IsLeader:
		err := rg.join(ctx, rg.cfg.ownRecord(rg.identity.get()))
		if err != nil {
			rg.cfg.Logger.Debug("registering this node failed", "error", err)
			return err
		}
		copies.markMember(mb)
		return nil
	}
	if err := rg.askToJoin(ctx); err != nil || copies.Abstains() == nil {
		return err
	}
	// Only the process that speaks for the member gets the entries up to that index.
	index := rg.recordedAt.Load()
	if index > 0 && await.Until(ctx, tendEvery, func() bool { return rg.machine.Index.Load() >= index }) {
		copies.markMember(mb)
	}
	return nil
}

// rememberOthers stores the addresses of the other members. Until the node has caught up, those in
// its state may be older than the stored ones.
func (rg *registrar) rememberOthers() {
	if !rg.report.caughtUp() || rg.life.replaced.Load() != nil {
		return
	}
	id := rg.identity.get()
	var known []string
	for _, m := range rg.machine.Members() {
		if m.Id != id.ID {
			known = append(known, rg.cfg.url(m.HttpAddr))
		}
	}
	if rg.identity.dir == nil || len(known) == 0 || slices.Equal(id.Known, known) {
		return
	}
	if err := rg.identity.update(func(id *datadir.Identity) { id.Known = known }); err != nil {
		rg.cfg.Logger.Warn("storing the addresses of the other members failed", "error", err)
	}
}
