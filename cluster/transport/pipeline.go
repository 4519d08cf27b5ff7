package transport

import (
	"errors"
	"slices"
	"time"

	metrics "github.com/hashicorp/go-metrics/compat"
	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/pipeline"
)

// minRoundTrip is the distance from which appends overlap. Below it, larger batches save more time (hashicorp/raft#541).
const minRoundTrip = time.Millisecond

var errMoved = errors.New("the member has moved")

// appendGap is the least time between overlapping appends, or zero if they should not overlap.
// They do if the network takes longer than the follower, and are spaced so that none waits for its disk.
func (f follower) appendGap() time.Duration {
	roundTrip := f.heartbeats.Min()
	took, known := f.appends.Median()
	flush := took - roundTrip
	// Appends don't overlap if none has been timed yet, if the follower can't put them in order, if its last heartbeat
	// failed, if it is too near, or if its flush is too slow. A flush may take no longer than the round trip, and no
	// longer than a follower lets overlapping appends wait for its disk (maxOverlapWait).
	if !known || !f.ordersAppends || f.silent || roundTrip < minRoundTrip || flush > min(roundTrip, maxOverlapWait) {
		return 0
	}
	return max(took/pipeline.Depth, flush)
}

// AppendGap returns how soon after one entry the next can be sent to a majority, or zero if it has to wait for an answer.
func (t *Transport) AppendGap() time.Duration {
	r := t.node.runningRaft()
	if r == nil {
		return 0
	}
	term := r.CurrentTerm()
	voters := t.node.voters(term)
	var gaps []time.Duration
	for _, voter := range voters {
		if gap := t.followers.getInTerm(voter.ID, term).appendGap(); gap > 0 {
			gaps = append(gaps, gap)
		}
	}
	needed := max(1, len(voters)/2)
	if len(gaps) < needed {
		return 0
	}
	slices.Sort(gaps)
	return gaps[needed-1]
}

// AppendEntriesPipeline returns a pipeline to a distant follower with a quick disk. Raft asks after each single append.
func (t *Transport) AppendEntriesPipeline(id raft.ServerID, to raft.ServerAddress) (raft.AppendPipeline, error) {
	target := pipelineTarget{t, id, to}
	if target.Gap() == 0 || !target.isCurrent() {
		return nil, raft.ErrPipelineReplicationNotSupported
	}
	return pipeline.New(target), nil
}

// pipelineTarget sends a pipeline's appends through the same layers as all others.
type pipelineTarget struct {
	t  *Transport
	id raft.ServerID
	to raft.ServerAddress
}

func (p pipelineTarget) Gap() time.Duration { return p.t.followers.get(p.id).appendGap() }

// isCurrent is false once the member has another address. Raft would keep the pipeline to the old one.
func (p pipelineTarget) isCurrent() bool {
	r := p.t.node.runningRaft()
	return r == nil || !slices.ContainsFunc(r.GetConfiguration().Configuration().Servers, func(s raft.Server) bool {
		return s.ID == p.id && s.Address != p.to
	})
}

func (p pipelineTarget) Append(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse, overlaps bool) error {
	if err := p.t.maySend(args.Term); err != nil {
		return err
	}
	if !p.isCurrent() {
		return errMoved
	}
	message := *args
	p.refreshCommit(&message)
	if overlaps {
		metrics.IncrCounter([]string{"raft", "replication", "overlapped"}, 1)
		message.Addr = p.t.router.headerWith([]byte(overlapNote)).Addr
	}
	return appendInParts(p.t.appendPatiently, p.id, p.to, &message, resp)
}

// refreshCommit updates an announced commit index. Raft may have read it before the previous one
// arrived, and the follower would then understate its lag.
func (p pipelineTarget) refreshCommit(args *raft.AppendEntriesRequest) {
	r := p.t.node.runningRaft()
	if r == nil || args.LeaderCommitIndex == 0 {
		return
	}
	commit := r.CommitIndex()
	if r.State() == raft.Leader && r.CurrentTerm() == args.Term { // afterwards, so that the index is of this term
		args.LeaderCommitIndex = commit
	}
}

// Acknowledged does not time a slow append that overlapped others. It has probably waited for a lost packet,
// which is no reason to end the pipeline. If the follower's disk is slow, the follower ends it (overlaps.go).
func (p pipelineTarget) Acknowledged(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse, took time.Duration, overlapped bool) {
	p.t.followers.update(p.id, args.Term, func(f *follower) {
		waited := overlapped && took > f.heartbeats.Min()+maxOverlapWait
		if len(args.Entries) > 0 && !waited {
			f.appends.Add(took)
		}
		f.noteAnswer(args, resp)
	})
}
