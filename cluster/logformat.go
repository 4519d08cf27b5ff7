package cluster

import (
	"context"
	"fmt"
	"time"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// A node that is older than the cluster's log format must take no part: as a leader it would serve
// data that it can't read. Released versions don't check this, but each of them exits at an entry or
// snapshot that it doesn't understand. So the leader refuses such a node's record, and makes sure that
// the log has such an entry.

// recordedFormat is the log format in the state; 0: the cluster has recorded none.
func (ms *membership) recordedFormat() (format uint32) {
	ms.machine.View(func(s *fsm.State) { format = s.Format() })
	return format
}

// formatInUse is the newest log format that the cluster may have used: the recorded one, or what
// all members understand.
func (ms *membership) formatInUse(mb *member) uint32 {
	_, lowest := oldestMember(ms.machine, mb)
	return max(ms.recordedFormat(), min(lowest, fsm.Understands))
}

// recordFormat records this version's log format, if all members understand it and this node leads.
// It reports whether the format is recorded.
func (ms *membership) recordFormat(ctx context.Context) bool {
	if ms.recordedFormat() == fsm.Understands {
		return true
	}
	mb := ms.life.member.Load()
	if mb == nil || ms.formatInUse(mb) < fsm.Understands {
		return false
	}
	c := &fsmpb.Command{Op: &fsmpb.Command_UseFormat{UseFormat: &fsmpb.UseFormat{Format: fsm.Understands}}}
	if r, err := ms.propose(ctx, time.Now(), c); err != nil || r.Outcome.Code != fsmpb.Code_CODE_OK {
		return false // tendMembers tries again
	}
	ms.cfg.Logger.Info("recorded the log format: older versions can no longer run in this cluster", "format", fsm.Understands)
	return true
}

// checkFormat refuses a node that is older than the format in use. It is called on the leader.
//
// A node that somebody else announces may name no format. It gets the one in use, so that it doesn't hold
// the cluster back.
func (ms *membership) checkFormat(ctx context.Context, node *fsmpb.Node) error {
	mb := ms.life.member.Load()
	if mb == nil {
		return ErrNoLeader
	}
	format := ms.formatInUse(mb)
	if node.Understands == 0 {
		node.Understands = format
	}
	if node.Understands >= format {
		ms.tooOld.forget(node.Name)
		return nil
	}
	refusal := &tooOldError{version: node.Version, understands: node.Understands, format: format}
	ms.tooOld.add(node, refusal)
	if _, member := mb.server(node.Id); member {
		ms.stopOlderNodes(ctx, format)
	}
	return refusal
}

// stopOlderNodes commits an entry that changes nothing, and at which nodes older than the format exit.
func (ms *membership) stopOlderNodes(ctx context.Context, format uint32) {
	if ms.recordFormat(ctx) || format < fsm.SinceLargeStates {
		return
	}
	// A member is older than format 4, so nothing can be recorded. An empty Unblock needs format 3.
	c := &fsmpb.Command{Op: &fsmpb.Command_Unblock{Unblock: &fsmpb.Unblock{}}}
	if _, err := ms.propose(ctx, time.Now(), c); err != nil {
		ms.cfg.Logger.Debug("stopping a node that is too old failed; it will ask again", "error", err)
	}
}

// tooOldError refuses a node that doesn't understand the cluster's log format.
type tooOldError struct {
	version             string
	understands, format uint32
}

func (e *tooOldError) Error() string {
	return fmt.Sprintf("version %s understands log format %d, but the cluster uses format %d. Install the version that the other nodes run, and keep the data directory",
		e.version, e.understands, e.format)
}

func (e *tooOldError) Unwrap() error { return ErrNotEligible }
