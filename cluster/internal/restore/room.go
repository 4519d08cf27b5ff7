package restore

import (
	"context"
	"sync"

	"fencepost/cluster/backup"
	"fencepost/cluster/internal/lifecycle"
	"fencepost/cluster/internal/quota"
	"fencepost/fsm/fsmpb"
)

// This file checks, before a restore, that the backup fits on every member. Each member reports a Room: its memory in
// use, its limits on memory and data, and its free disk space. The backup is in a spool, a temporary file on the
// leader.

// roomAttempts is how many times a member is asked for its Room at most. A failed request is repeated only if the
// member still answers heartbeats.
const roomAttempts = 2

// checkRoom refuses a backup if any member lacks the memory, quota or disk space for it. The error lists every
// shortage. A member that is down does not prevent a restore.
func (rs *Restorer) checkRoom(ctx context.Context, mb *lifecycle.Member, s *backup.Spool) error {
	own := rs.quotas.Room()
	own.DiskFree = nil // skip this node's disk: it was checked during the upload, which now takes some of it
	self := rs.identity.Get()
	known := []quota.NodeRoom{{Name: self.Name, Room: own}}
	members := rs.machine.Members()
	rooms := make([]*quota.Room, len(members))
	var wg sync.WaitGroup
	for i, m := range members {
		if m.Id != self.ID {
			wg.Go(func() { rooms[i] = rs.roomOf(ctx, mb, m) })
		}
	}
	wg.Wait()
	for i, r := range rooms {
		if r != nil {
			known = append(known, quota.NodeRoom{Name: members[i].Name, Room: *r})
		}
	}
	return quota.CheckFit(s, known)
}

// roomOf asks member m how much memory and disk space it has. It returns nil if the member does not say.
func (rs *Restorer) roomOf(ctx context.Context, mb *lifecycle.Member, m *fsmpb.Node) *quota.Room {
	for try := 1; ; try++ {
		room, err := rs.leader.AskRoom(ctx, m)
		if room != nil {
			return room
		}
		if err == nil || try == roomAttempts || !mb.AnswersHeartbeats(m.Id) {
			rs.cfg.Logger.Warn("cannot check whether the backup fits on a member: it does not answer", "name", m.Name, "error", err)
			return nil
		}
	}
}
