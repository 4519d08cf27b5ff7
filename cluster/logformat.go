package cluster

import (
	"context"
	"fmt"
	"time"

	"fencepost/cluster/internal/lifecycle"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// The log format is the version number of the commands in the log. fsm.Understands is the newest format that this
// program understands. Once all members understand it, the leader records it in the state.
//
// From then on, a node that understands only older formats must not take part in the cluster: as leader it would
// serve data that it can't read. Older releases don't check the recorded format, but all of them exit at an entry or
// snapshot that they don't understand. So the leader refuses such a node's member record, and makes sure that the log
// has an entry at which the node exits.

// recordedFormat returns the log format that is recorded in the state, or 0 if there is none.
func (ms *membership) recordedFormat() (format uint32) {
	ms.machine.View(func(s *fsm.State) { format = s.Format() })
	return format
}

// formatInUse returns the newest log format that the cluster may have used: the recorded one, or the one that all
// members understand, if that is newer.
func (ms *membership) formatInUse(mb *lifecycle.Member) uint32 {
	_, lowest := oldestMember(ms.machine, mb)
	return max(ms.recordedFormat(), min(lowest, fsm.Understands))
}

// recordFormat records this program's log format in the state, if this node leads and all members understand that
// format. It reports whether the format is now recorded.
func (ms *membership) recordFormat(ctx context.Context) bool {
	if ms.recordedFormat() == fsm.Understands {
		return true
	}
	mb := ms.life.Member()
	if mb == nil || ms.formatInUse(mb) < fsm.Understands {
		return false
	}
	c := &fsmpb.Command{Op: &fsmpb.Command_UseFormat{UseFormat: &fsmpb.UseFormat{Format: fsm.Understands}}}
	if r, err := ms.propose(ctx, time.Now(), c); err != nil || r.Outcome.Code != fsmpb.Code_CODE_OK {
		return false // the leader tries again every second (maintainMembers)
	}
	ms.cfg.Logger.Info("recorded the log format: older versions can no longer run in this cluster", "format", fsm.Understands)
	return true
}

// checkFormat refuses a node that wants to register, but does not understand the format in use. It is called on
// the leader.
//
// A request to register may name no format, if it was not sent by the node itself. checkFormat then sets
// node.Understands to the format in use. Otherwise the node would count as understanding only format 1, and would
// keep the cluster from using newer commands.
func (ms *membership) checkFormat(ctx context.Context, node *fsmpb.Node) error {
	mb := ms.life.Member()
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
	if _, isMember := mb.Server(node.Id); isMember {
		ms.recordFormat(ctx) // the member exits at that entry
	}
	return refusal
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

// Unwrap returns ErrNotEligible, so that the API answers as for a node that can't be given leadership.
func (e *tooOldError) Unwrap() error { return ErrNotEligible }
