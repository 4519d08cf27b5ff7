package cluster

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"fencepost/cluster/internal/batch"
	"fencepost/cluster/internal/gate"
	"fencepost/cluster/internal/lifecycle"
	"fencepost/cluster/internal/machine"
	"fencepost/cluster/internal/waits"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// proposer takes commands through the Raft log on the leader. A command is counted against the limit on in-flight
// bytes, waits for a slot at the gate, is stamped with the cluster clock, and is then passed to Raft.
//
// The gate limits how many commands Raft has at a time, and admits them by priority (gate.Class).
//
// The stamp comes from lead.clockReading, the leader's reading of the cluster clock, which is nil unless this node
// leads. The result of a proposal is a batch.Verdict: an outcome with its index, or an error.
type proposer struct {
	cfg           *Config
	life          *lifecycle.Phase
	machine       *machine.Machine
	lead          *leadership
	gate          *gate.Gate
	schema        schema       // which log format each command needs
	waits         *waits.Waits // answers the waiters whose wait an entry has ended
	commitSeconds prometheus.Observer

	inFlightBytes atomic.Int64  // the size of the commands that wait at the gate, or for Raft's answer
	begun         atomic.Uint64 // how many proposals have ever passed the gate; for detecting a stalled leader
	atRaft        atomic.Int64  // how many of those still wait for Raft's answer
}

// proposeFunc is the type of proposer.propose, for the parts that need nothing else of the proposer.
type proposeFunc func(ctx context.Context, received time.Time, c *fsmpb.Command) (Reply[*fsmpb.Outcome], error)

// inFlightLimit returns how many bytes may be in flight, including a new command of class c. Renewals, Ticks and
// Advances are few, and have no limit. Releases and cancels get twice the usual limit, so that other commands
// can't crowd them out.
func (pr *proposer) inFlightLimit(c gate.Class) int64 {
	switch c {
	case gate.Leader, gate.Advance: // Leader is the class of renewals, Ticks and changes of members
		return math.MaxInt64
	case gate.Ending: // releases, cancels and Unblocks
		return 2 * pr.cfg.MaxInFlightBytes
	}
	return pr.cfg.MaxInFlightBytes
}

// stampBytes is how much passToRaft can add to the size of a command: two varints of up to 10 bytes and a flag of 1
// byte, each with a protobuf tag of 1 byte.
const stampBytes = 2*(1+10) + 2

// reserve adds the size of a command to inFlightBytes, or returns ErrOverloaded. The caller must subtract size when
// the command ends. Commands count while they wait at the gate, too, or that queue could grow without limit.
func (pr *proposer) reserve(c *fsmpb.Command) (size int64, err error) {
	size = int64(proto.Size(c)) + stampBytes
	if pr.inFlightBytes.Add(size) > pr.inFlightLimit(gate.ClassOf(c)) {
		pr.inFlightBytes.Add(-size)
		return 0, ErrOverloaded
	}
	return size, nil
}

// mayPropose returns nil if this node leads, and every member understands the command.
func (pr *proposer) mayPropose(c *fsmpb.Command) error {
	if pr.life.Closing() {
		return ErrShuttingDown
	}
	mb := pr.life.Member()
	if mb == nil || pr.lead.clockReading.Load() == nil || pr.life.Stopped() {
		return ErrNoLeader
	}
	return pr.understoodByAll(mb, c)
}

// propose waits for a slot at the gate, passes the command to Raft, and waits for the outcome. It modifies the
// command, which the caller must not use again.
func (pr *proposer) propose(ctx context.Context, received time.Time, c *fsmpb.Command) (Reply[*fsmpb.Outcome], error) {
	return pr.proposeInOrder(ctx, received, c, nil)
}

// proposeInOrder is propose for a caller that holds later commands back, so that they don't overtake this one. It calls
// placed, unless that is nil, as AcquireOptions.Placed describes.
func (pr *proposer) proposeInOrder(ctx context.Context, received time.Time, c *fsmpb.Command, placed func()) (Reply[*fsmpb.Outcome], error) {
	var none Reply[*fsmpb.Outcome]
	if err := pr.mayPropose(c); err != nil {
		return none, err
	}
	size, err := pr.reserve(c)
	if err != nil {
		return none, err
	}
	if placed != nil && pr.gate.Full() { // the later commands should queue at the gate, too, or they would lose their turns
		placed()
	}
	if err := pr.gate.Enter(ctx, gate.ClassOf(c), gate.Bound); err != nil {
		pr.inFlightBytes.Add(-size)
		return none, err
	}
	done := make(chan batch.Verdict, 1)
	pr.passToRaft(c, func(v batch.Verdict) {
		pr.inFlightBytes.Add(-size)
		done <- v
	})
	if placed != nil {
		placed()
	}
	return pr.await(ctx, received, done)
}

// passToRaft stamps a command with the cluster clock and the term, and passes it to Raft. The caller must hold a
// gate slot. When the command has been applied or has failed, passToRaft frees the slot and calls ended. That may
// be long after the request has timed out.
func (pr *proposer) passToRaft(c *fsmpb.Command, ended func(batch.Verdict)) {
	pr.begun.Add(1)
	pr.atRaft.Add(1)
	end := func(v batch.Verdict) {
		pr.atRaft.Add(-1)
		pr.gate.Leave()
		ended(v)
	}
	r := pr.lead.clockReading.Load() // loaded only now, because the wait at the gate may have been long
	if r == nil || pr.lead.steppingDown.Load() > 0 {
		end(batch.Verdict{Err: ErrNoLeader})
		return
	}
	// Take the time before the cluster clock is read. Clients add the time up to stamped (Reply.Waited) to their
	// lease's life, so it must not be too late.
	stamped := time.Now()
	c.NowMs, c.Term = r.NowMS(), r.Term
	// A request may start a new lane only if all members understand lanes.
	c.OpenLanes = fsm.NamesLane(c) && pr.allUnderstand(fsm.SinceLanes)
	data, err := fsm.Encode(c)
	if err != nil {
		end(batch.Verdict{Err: err})
		return
	}
	future := pr.life.Member().Raft.Apply(data, gate.Bound)
	// Wait in a separate goroutine, because the wait has no bound: Raft does not answer for as long as a disk
	// hangs.
	go func() {
		if err := future.Error(); err != nil {
			end(batch.Verdict{Err: proposalError(err)})
			return
		}
		applied, ok := future.Response().(machine.Applied)
		if !ok {
			end(batch.Verdict{Err: fmt.Errorf("%w: the entry is committed, but this node could not apply it", ErrOutcomeUnknown)})
			return
		}
		if len(applied.Decided) > 0 {
			pr.waits.NoteDecisions(applied.Decided, applied.Index, stamped)
		}
		pr.commitSeconds.Observe(time.Since(stamped).Seconds())
		end(batch.Verdict{Outcome: applied.Outcome, Index: applied.Index, Stamped: stamped})
	}()
}

// await waits for a proposal's result on done, and turns it into a Reply. If ctx is done or the node stops first,
// the outcome is unknown.
func (pr *proposer) await(ctx context.Context, received time.Time, done <-chan batch.Verdict) (Reply[*fsmpb.Outcome], error) {
	var none Reply[*fsmpb.Outcome]
	select {
	case v := <-done:
		if v.Err != nil {
			return none, v.Err
		}
		return Reply[*fsmpb.Outcome]{Outcome: v.Outcome, Index: v.Index, Waited: max(0, v.Stamped.Sub(received))}, nil
	case <-ctx.Done():
		return none, fmt.Errorf("%w: %w", ErrOutcomeUnknown, context.Cause(ctx))
	case <-pr.life.Serving.Done(): // Raft's shutdown leaves some proposals unanswered
		return none, fmt.Errorf("%w: the node is going down", ErrOutcomeUnknown)
	}
}

// proposalError translates an error of Raft into one of this package. Raft returns the three errors below before
// the entry is in any log. After any other error, including shutdown and storage errors, the entry may still be
// committed, so the outcome is unknown (P10).
func proposalError(err error) error {
	switch {
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return ErrNoLeader
	case errors.Is(err, raft.ErrEnqueueTimeout):
		return ErrOverloaded
	}
	return fmt.Errorf("%w: %w", ErrOutcomeUnknown, err)
}

// These are the errors of a proposal or a read. The first three mean that nothing was applied. ErrOutcomeUnknown
// means that the command may have been applied (P10). Test for them with errors.Is.
var (
	ErrNoLeader       = lifecycle.ErrNoLeader
	ErrShuttingDown   = lifecycle.ErrShuttingDown
	ErrOverloaded     = gate.ErrOverloaded
	ErrOutcomeUnknown = lifecycle.ErrOutcomeUnknown
)

// awaitRaft waits for a Raft future, and translates its error. Raft's shutdown leaves some futures unanswered, so the
// wait also ends, with ErrOutcomeUnknown, when ctx is done.
func awaitRaft(ctx context.Context, f raft.Future) error { return awaitRaftOrClose(ctx, nil, f) }

// awaitRaftOrClose is like awaitRaft, but also ends the wait when closed signals the node's end.
func awaitRaftOrClose(ctx context.Context, closed <-chan struct{}, f raft.Future) error {
	answer := make(chan error, 1)
	go func() { answer <- f.Error() }()
	select {
	case err := <-answer:
		if err != nil {
			return proposalError(err)
		}
		return nil
	case <-ctx.Done():
		return ErrOutcomeUnknown
	case <-closed:
		return fmt.Errorf("%w: the node is going down", ErrOutcomeUnknown)
	}
}

// proposeShared is like propose, but lets the command share a log entry with others in the batcher. urgency decides
// its place in the batcher's queue. The caller must have checked mayPropose.
func (pr *proposer) proposeShared(ctx context.Context, received time.Time, batcher *batch.Batcher, urgency batch.Urgency, c *fsmpb.Command) (Reply[*fsmpb.Outcome], error) {
	size, err := pr.reserve(c)
	if err != nil {
		return Reply[*fsmpb.Outcome]{}, err
	}
	proposal := batcher.Propose(c, urgency, size)
	reply, err := pr.await(ctx, received, proposal.Done)
	// If the proposal can still be withdrawn, it has never reached Raft. Its outcome is then known: nothing was
	// applied.
	if err != nil && batcher.Withdraw(proposal) {
		pr.inFlightBytes.Add(-size)
		err = gate.GivenUp(ctx)
		if pr.life.Closing() {
			err = ErrShuttingDown
		}
	}
	if err != nil {
		reply.Key = proposal.Key() // a write's idempotency key, so that the client can retry under it
	}
	return reply, err
}

// appendGap returns how soon after one entry the next can be sent to the followers. Zero means that it must wait
// until the first is committed.
func (pr *proposer) appendGap() time.Duration {
	if mb := pr.life.Member(); mb != nil {
		return mb.Transport.AppendGap()
	}
	return 0
}

// submit is like propose, but discards the outcome.
func (pr *proposer) submit(ctx context.Context, c *fsmpb.Command) error {
	_, err := pr.propose(ctx, time.Now(), c)
	return err
}

// log returns the means by which package waits cancels an acquire.
func (pr *proposer) log() waits.Log { return waits.Log{View: pr.machine.View, Propose: pr.submit} }
