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
	"fencepost/cluster/internal/machine"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// proposer takes commands through the log.
type proposer struct {
	cfg           *Config
	life          *lifecycle
	machine       *machine.Machine
	lead          *leadership
	gate          *gate.Gate
	schema        schema
	deliver       func(decided []fsm.Decision, index uint64, stamped time.Time) // to those who wait in a queue
	commitSeconds prometheus.Observer

	inFlight atomic.Int64  // bytes at the gate and at Raft that have not ended
	begun    atomic.Uint64 // proposals that have passed the gate
	atRaft   atomic.Int64  // those of them that have not ended
}

// proposeFunc is proposer.propose.
type proposeFunc func(ctx context.Context, received time.Time, c *fsmpb.Command) (Reply[*fsmpb.Outcome], error)

// inFlightLimit is how many bytes may be in flight when a proposal joins them. Renewals,
// ticks and Advances are few and have no limit; releases and cancels have as much again as
// all others, which must not crowd them out.
func (q *proposer) inFlightLimit(c gate.Class) int64 {
	switch c {
	case gate.Leader, gate.Advance:
		return math.MaxInt64
	case gate.Ending:
		return 2 * q.cfg.MaxInFlightBytes
	}
	return q.cfg.MaxInFlightBytes
}

// stampBytes is how much the stamp can add to a command: two numbers and a
// flag, with their tags.
const stampBytes = 2*(1+10) + 2

// reserve counts the bytes of a command as in flight. What waits for its turn counts as well, or it
// would grow without a limit.
func (q *proposer) reserve(c *fsmpb.Command) (size int64, err error) {
	size = int64(proto.Size(c)) + stampBytes
	if q.inFlight.Add(size) > q.inFlightLimit(gate.ClassOf(c)) {
		q.inFlight.Add(-size)
		return 0, ErrOverloaded
	}
	return size, nil
}

// mayPropose is nil if this node leads and every member understands the command.
func (q *proposer) mayPropose(c *fsmpb.Command) error {
	if q.life.closing.Load() {
		return ErrShuttingDown
	}
	mb := q.life.member.Load()
	if mb == nil || q.lead.reading.Load() == nil || q.life.stopped() {
		return ErrNoLeader
	}
	return q.understoodByAll(mb, c)
}

// propose waits for the command's turn, hands it to Raft and waits for the outcome. The
// command must not be used again.
func (q *proposer) propose(ctx context.Context, received time.Time, c *fsmpb.Command) (Reply[*fsmpb.Outcome], error) {
	var none Reply[*fsmpb.Outcome]
	if err := q.mayPropose(c); err != nil {
		return none, err
	}
	size, err := q.reserve(c)
	if err != nil {
		return none, err
	}
	if err := q.gate.Enter(ctx, gate.ClassOf(c), gate.Bound); err != nil {
		q.inFlight.Add(-size)
		return none, err
	}
	done := make(chan batch.Verdict, 1)
	q.handOver(c, func(v batch.Verdict) {
		q.inFlight.Add(-size)
		done <- v
	})
	return q.await(ctx, received, done)
}

// handOver stamps a command, which has a slot of the gate, with the cluster clock and gives it to
// Raft. ended is called when Raft no longer has it, be it long after everybody has given up.
func (q *proposer) handOver(c *fsmpb.Command, ended func(batch.Verdict)) {
	q.begun.Add(1)
	q.atRaft.Add(1)
	end := func(v batch.Verdict) {
		q.atRaft.Add(-1)
		q.gate.Leave()
		ended(v)
	}
	r := q.lead.reading.Load() // only now: the wait may have been long
	if r == nil || q.lead.leaving.Load() > 0 {
		end(batch.Verdict{Err: ErrNoLeader})
		return
	}
	stamped := time.Now() // first: what was waited must not count time after the stamp
	c.NowMs, c.Term = r.NowMS(), r.Term
	c.OpenLanes = fsm.NamesLane(c) && q.allUnderstand(fsm.SinceLanes)
	data, err := fsm.Encode(c)
	if err != nil {
		end(batch.Verdict{Err: err})
		return
	}
	f := q.life.member.Load().raft.Apply(data, gate.Bound)
	// In a goroutine of its own, because nothing bounds the wait: a hung disk may keep the entry for as
	// long as it hangs.
	go func() {
		if err := f.Error(); err != nil {
			end(batch.Verdict{Err: proposalError(err)})
			return
		}
		a, ok := f.Response().(machine.Applied)
		if !ok {
			end(batch.Verdict{Err: fmt.Errorf("%w: the entry is committed, but this node could not apply it", ErrOutcomeUnknown)})
			return
		}
		if len(a.Decided) > 0 {
			q.deliver(a.Decided, a.Index, stamped)
		}
		q.commitSeconds.Observe(time.Since(stamped).Seconds())
		end(batch.Verdict{Outcome: a.Outcome, Index: a.Index, Stamped: stamped})
	}()
}

// await waits for the verdict on a request that came in at received.
func (q *proposer) await(ctx context.Context, received time.Time, done <-chan batch.Verdict) (Reply[*fsmpb.Outcome], error) {
	var none Reply[*fsmpb.Outcome]
	select {
	case v := <-done:
		if v.Err != nil {
			return none, v.Err
		}
		return Reply[*fsmpb.Outcome]{Outcome: v.Outcome, Index: v.Index, Waited: max(0, v.Stamped.Sub(received))}, nil
	case <-ctx.Done():
		return none, fmt.Errorf("%w: %w", ErrOutcomeUnknown, context.Cause(ctx))
	case <-q.life.serving.Done(): // Raft's shutdown leaves some proposals without a verdict
		return none, fmt.Errorf("%w: the node is going down", ErrOutcomeUnknown)
	}
}

// proposalError sorts Raft's verdicts. The first three come before the entry is
// in any log; everything else, shutdown and storage errors too, may have left
// it in one (P10).
func proposalError(err error) error {
	switch {
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return ErrNoLeader
	case errors.Is(err, raft.ErrEnqueueTimeout):
		return ErrOverloaded
	}
	return fmt.Errorf("%w: %w", ErrOutcomeUnknown, err)
}

// What a proposal or a read fails with. The first three say that surely nothing was applied;
// ErrOutcomeUnknown that it may have been (P10). Test with errors.Is.
var (
	ErrNoLeader       = errors.New("no leader here")
	ErrShuttingDown   = errors.New("node is shutting down")
	ErrOverloaded     = gate.ErrOverloaded
	ErrOutcomeUnknown = errors.New("outcome unknown")
)

// awaitRaft waits for Raft's answer, or until closed is: a shutdown leaves some questions unanswered.
func awaitRaft(ctx context.Context, closed <-chan struct{}, f raft.Future) error {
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

// proposeShared is propose for a command that can share its entry.
func (q *proposer) proposeShared(ctx context.Context, received time.Time, s *batch.Batcher, u batch.Urgency, c *fsmpb.Command) (Reply[*fsmpb.Outcome], error) {
	size, err := q.reserve(c)
	if err != nil {
		return Reply[*fsmpb.Outcome]{}, err
	}
	p := s.Propose(c, u, size)
	reply, err := q.await(ctx, received, p.Done)
	if err != nil && s.Withdraw(p) {
		q.inFlight.Add(-size)
		err = gate.GivenUp(ctx)
		if q.life.closing.Load() {
			err = ErrShuttingDown
		}
	}
	if err != nil {
		reply.Key = p.Key()
	}
	return reply, err
}

// appendGap is how soon after one entry the next can be sent; zero: only after its commit.
func (q *proposer) appendGap() time.Duration {
	if mb := q.life.member.Load(); mb != nil {
		return mb.transport.AppendGap()
	}
	return 0
}

// submit is propose for a caller that needs no outcome.
func (q *proposer) submit(ctx context.Context, c *fsmpb.Command) error {
	_, err := q.propose(ctx, time.Now(), c)
	return err
}
