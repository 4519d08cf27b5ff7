package cluster

import (
	"context"
	"io"
	"time"

	"fencepost/cluster/backup"
	"fencepost/cluster/internal/quota"
	"fencepost/cluster/internal/restore"
	"fencepost/fsm/fsmpb"
)

// This file offers the backups and restores of package restore, whose methods have the details.

// The options and the result of Restore.
type (
	RestoreOptions = restore.Options
	Restored       = restore.Restored
)

// These errors refuse a backup or a restore. Nothing has changed then.
var (
	ErrTooManyBackups = restore.ErrTooManyBackups
	ErrRestoreRunning = restore.ErrRestoreRunning
	ErrForeignBackup  = restore.ErrForeignBackup
	ErrKeyReused      = restore.ErrKeyReused
	ErrKeyExpired     = restore.ErrKeyExpired
	ErrBrokenOff      = restore.ErrBrokenOff
)

// Backup takes a backup of the state that this node has applied. The caller must Close it.
func (n *Node) Backup() (*backup.Backup, error) { return n.restores.Backup() }

// Spool verifies an uploaded backup, and saves it in a temporary file for Restore. id identifies the request, and may
// be nil. The caller must Close the spool.
func (n *Node) Spool(upload io.Reader, id *fsmpb.Request) (*backup.Spool, error) {
	return n.restores.Spool(upload, id)
}

// Restore replaces all stored keys with those of a verified backup, and ends all leases. It is called on the leader.
// After any error other than ErrOutcomeUnknown, the old keys are still being served.
func (n *Node) Restore(ctx context.Context, spool *backup.Spool, o RestoreOptions) (Restored, error) {
	return n.restores.Restore(ctx, spool, o)
}

// restoringLeader lets a restore propose its entries, and ask the other members.
type restoringLeader struct {
	proposer *proposer
	peers    peerAPI
}

func (l restoringLeader) IsReady() bool {
	lead := l.proposer.lead
	return lead.clockReading.Load() != nil && lead.ready.term() != 0
}

func (l restoringLeader) Propose(ctx context.Context, c *fsmpb.Command) (*fsmpb.Outcome, uint64, error) {
	reply, err := l.proposer.propose(ctx, time.Now(), c)
	return reply.Outcome, reply.Index, err
}

func (l restoringLeader) AskRoom(ctx context.Context, member *fsmpb.Node) (*quota.Room, error) {
	status, err := l.peers.ask(ctx, l.proposer.cfg.url(member.HttpAddr))
	if err != nil || status.ID != member.Id || status.Condition == nil {
		return nil, err
	}
	return &status.Condition.Room, nil
}
