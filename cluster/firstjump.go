package cluster

import (
	"context"
	"errors"
	"fmt"

	"fencepost/cluster/internal/await"
	"fencepost/cluster/internal/gate"
	"fencepost/cluster/internal/lifecycle"
	"fencepost/cluster/internal/logpace"
	"fencepost/cluster/internal/machine"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// A new cluster may take the place of one that has lost all its data, and whose holders are still at work. If it
// counted its tokens from 1, it would issue theirs again. So before a new cluster serves anything, its leader makes
// the index jump by the wall clock (P1). That is the first jump.
//
// The leader makes it by restoring an empty backup, because every log format has the commands for that.

const (
	// firstJumpStagingID names the staging of the empty backup, in which a restore would collect the keys.
	firstJumpStagingID = "first-jump"
	// firstJumpStagingTTLMS is the shortest TTL that a staging can have. It is enough, because the cluster clock
	// stands still until a leader is ready. If a leader of an older version begins to serve instead, the staging
	// expires, so no late commit can end that leader's leases.
	firstJumpStagingTTLMS = 1
)

// firstJump makes a new cluster's first jump, and says if this node's wall clock prevents that.
type firstJump struct {
	cfg     *Config
	machine *machine.Machine
}

// due reports whether the applied state needs the first jump. A cluster that has granted a lease never does, because a
// jump ends all leases and replaces all keys. Keys can't be written without a lease, so none is lost otherwise.
func (j firstJump) due() (due bool) {
	if j.cfg.SmallTokens {
		return false
	}
	j.machine.View(func(s *fsm.State) { due = s.LastToken() == 0 && s.RestoreFloor() == 0 })
	return due
}

// readClock returns the wall clock as a value for fsm.Jump.SinceMS. It fails if the clock is not set, or so far ahead
// that the jump would use up too many tokens.
func (j firstJump) readClock() (sinceMS uint64, err error) {
	now := j.cfg.WallClock()
	sinceMS = fsm.SinceJumpEpochMS(now.UnixMilli())
	_, tooFar := fsm.Jump{SinceMS: sinceMS}.To(0)
	if sinceMS == 0 || tooFar != nil {
		return 0, fmt.Errorf("its clock shows %s, and a new cluster's fencing tokens begin at the time. Set its clock", now.UTC().Format("2006-01-02 15:04 UTC"))
	}
	return sinceMS, nil
}

// makeIfDue makes the first jump if it is due. It is called on the leader of term, once all entries of earlier terms
// are applied.
//
// The leader has not started its cluster clock yet, so the proposer still refuses every command. Therefore nothing
// can come before the jump, or between its two entries, and makeIfDue must give those to Raft itself.
func (j firstJump) makeIfDue(ctx context.Context, mb *lifecycle.Member, term uint64) error {
	if !j.due() {
		return nil
	}
	sinceMS, err := j.readClock()
	if err != nil {
		return err
	}
	begin := &fsmpb.RestoreBegin{Id: firstJumpStagingID, TtlMs: firstJumpStagingTTLMS}
	commit := &fsmpb.RestoreCommit{Id: firstJumpStagingID, SinceMs: sinceMS}
	for _, c := range []*fsmpb.Command{
		{Term: term, Op: &fsmpb.Command_RestoreBegin{RestoreBegin: begin}},
		{Term: term, Op: &fsmpb.Command_RestoreCommit{RestoreCommit: commit}},
	} {
		data, err := fsm.Encode(c)
		if err != nil {
			return err
		}
		if err := awaitRaft(ctx, mb.Raft.Apply(data, gate.Bound)); err != nil {
			return err
		}
	}
	if j.due() {
		return errors.New("the state machine has refused the first jump")
	}
	j.cfg.Logger.Info("this cluster is new: its fencing tokens begin at the time", "index", j.machine.Index.Load())
	return nil
}

// clockProblem explains that this node's wall clock keeps it from starting a new cluster, or returns "".
//
// After a restart, the state is empty until the log is replayed, and so looks like a new cluster's. So there is no
// problem until the node has caught up.
func (f *facts) clockProblem() string {
	_, err := f.firstJump.readClock()
	if err == nil || !f.caughtUp() || !f.firstJump.due() {
		return ""
	}
	return err.Error()
}

// logClockProblem logs clockProblem until ctx is done, or the first jump is no longer due.
func (f *facts) logClockProblem(ctx context.Context) {
	var log logpace.Problems
	for f.firstJump.due() && await.Sleep(ctx, problemsCheckEvery) {
		if problem := f.clockProblem(); problem != "" && log.Due([]string{problem}) {
			f.cfg.Logger.Error("this node cannot lead a new cluster", "problem", problem)
		}
	}
}
