package transport

import (
	"errors"
	"slices"
	"time"

	"github.com/hashicorp/go-metrics"
	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/pipeline"
)

// This file is the leader's side of overlapping appends. Package pipeline keeps several appends in flight to one
// follower. This file decides which followers get such a pipeline, and connects it to the transport's sending layers.
//
// The decision uses the leader's record of each follower (type follower), which has two measurements: a heartbeat takes
// a round trip, and an append takes a round trip and a flush.

// minRoundTrip is the shortest round trip at which appends overlap. Below it, larger batches save more time
// (hashicorp/raft#541).
const minRoundTrip = time.Millisecond

var errMoved = errors.New("the member has moved")

// appendGap returns the minimum time between overlapping appends to the follower, or zero if they should not overlap.
func (f follower) appendGap() time.Duration {
	roundTrip := f.heartbeatTimes.Min()
	took, known := f.appendTimes.Median()
	flush := took - roundTrip
	// Appends don't overlap if none has been timed yet, if the follower can't put them in order, if its last heartbeat
	// failed, if it is too near, or if its flush is too slow. A flush may take no longer than the round trip, and no
	// longer than a follower lets overlapping appends wait for its disk (maxOverlapWait).
	if !known || !f.ordersAppends || f.silent || roundTrip < minRoundTrip || flush > min(roundTrip, maxOverlapWait) {
		return 0
	}
	// Spread the appends that may be in flight (Depth) over the time that one takes. But keep them at least one flush
	// apart, so that none waits for the follower's disk.
	return max(took/pipeline.Depth, flush)
}

// AppendGap returns how soon after one entry the next can be sent to a majority. It returns zero if too few followers
// take overlapping appends, so that the next entry has to wait for an answer.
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
	needed := max(1, len(voters)/2) // the followers that make a majority together with the leader
	if len(gaps) < needed {
		return 0
	}
	slices.Sort(gaps)
	// The majority consists of the followers with the shortest gaps, and the slowest of them sets the pace.
	return gaps[needed-1]
}

// AppendEntriesPipeline returns a pipeline if the follower is distant and has a quick disk. Otherwise Raft goes on
// with single appends, and asks again after each.
func (t *Transport) AppendEntriesPipeline(id raft.ServerID, to raft.ServerAddress) (raft.AppendPipeline, error) {
	target := pipelineTarget{t, id, to}
	if target.Gap() == 0 || !target.isCurrent() {
		return nil, raft.ErrPipelineReplicationNotSupported
	}
	return pipeline.New(target), nil
}

// pipelineTarget implements pipeline.Follower. It sends a pipeline's appends through the same layers as all others.
type pipelineTarget struct {
	t  *Transport
	id raft.ServerID
	to raft.ServerAddress
}

func (p pipelineTarget) Gap() time.Duration { return p.t.followers.get(p.id).appendGap() }

// isCurrent reports whether the member still has the pipeline's address. After a move, Raft would keep the pipeline to
// the old address.
func (p pipelineTarget) isCurrent() bool {
	r := p.t.node.runningRaft()
	return r == nil || !slices.ContainsFunc(r.GetConfiguration().Configuration().Servers, func(s raft.Server) bool {
		return s.ID == p.id && s.Address != p.to
	})
}

// Append sends one append of the pipeline. overlaps says whether an earlier append is still in flight.
func (p pipelineTarget) Append(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse, overlaps bool) error {
	if err := p.t.checkMaySend(args.Term); err != nil {
		return err
	}
	if !p.isCurrent() {
		return errMoved
	}
	message := *args
	p.refreshCommit(&message)
	if overlaps {
		metrics.IncrCounter([]string{"raft", "replication", "overlapped"}, 1)
		message.Addr = p.t.router.headerWith([]byte(overlapNote)).Addr // tells the follower that the append overlaps
	}
	return appendInParts(p.t.appendRetryingTimeouts, p.id, p.to, &message, resp)
}

// refreshCommit puts the current commit index into an append that carries one. A follower works out its lag on the
// assumption that each commit index was read after the previous one had arrived. Raft may have read it earlier, and the
// follower would then report too small a lag.
func (p pipelineTarget) refreshCommit(args *raft.AppendEntriesRequest) {
	r := p.t.node.runningRaft()
	if r == nil || args.LeaderCommitIndex == 0 {
		return
	}
	commit := r.CommitIndex()
	if r.State() == raft.Leader && r.CurrentTerm() == args.Term { // checked after the read, so that the index is of this term
		args.LeaderCommitIndex = commit
	}
}

// Acknowledged records a successful append in the follower's record. If the append overlapped others and was slow, its
// duration is left out: it has probably waited for a lost packet, and should not make appendGap end the pipeline. If
// the cause is a slow disk instead, the follower itself ends the pipeline, by refusing appends.
func (p pipelineTarget) Acknowledged(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse, took time.Duration, overlapped bool) {
	p.t.followers.update(p.id, args.Term, func(f *follower) {
		waited := overlapped && took > f.heartbeatTimes.Min()+maxOverlapWait
		if len(args.Entries) > 0 && !waited {
			f.appendTimes.Add(took)
		}
		f.noteAnswer(args, resp)
	})
}
