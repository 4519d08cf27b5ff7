package cluster

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/lifecycle"
	"fencepost/cluster/storage"
	"fencepost/cluster/transport"
)

// This file connects the leadership rule to the Raft library, by wrapping the transport and the log store that Raft
// uses, and by observing Raft's events. The rule (leadrule.go) keeps a node from leading if it has a fault, or has
// just failed as leader. The type eligibility holds the facts for it.

// ruledTransport keeps this node from standing for election while the rule forbids it, by failing its requests
// for pre-votes. Raft logs the error, which is the rule's reason.
//
// It also records two facts for the rule: the last term in which this node asked for votes, and the last in which
// it was deposed by a later term.
type ruledTransport struct {
	*transport.Transport
	rule *eligibility
}

func (t ruledTransport) RequestPreVote(id raft.ServerID, to raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if why := t.rule.verdict().whyNotStand; why != "" {
		return errors.New(why)
	}
	return t.Transport.RequestPreVote(id, to, args, resp)
}

func (t ruledTransport) RequestVote(id raft.ServerID, to raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	t.rule.candidacyTerm.Store(args.Term)
	return t.Transport.RequestVote(id, to, args, resp)
}

func (t ruledTransport) AppendEntries(id raft.ServerID, to raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	err := t.Transport.AppendEntries(id, to, args, resp)
	if err == nil && resp.Term > args.Term {
		t.rule.deposedTerm.Store(args.Term)
	}
	return err
}

// ruledLog records for the rule whether the last append to the log has failed.
type ruledLog struct {
	*storage.Store
	rule *eligibility
}

func (l ruledLog) StoreLogs(entries []*raft.Log) error {
	err := l.Store.StoreLogs(entries)
	if err == nil || l.Full() != nil { // the rule has a separate fact for a full disk
		l.rule.appendError.Store(nil)
	} else {
		l.rule.appendError.Store(new(err))
	}
	return err
}

// observeRaft registers a callback for Raft's events. Raft normally sends events to a channel, after asking a filter
// function. Here the filter is the callback: it does the work and returns false, and the channel is nil. Raft calls
// it synchronously, so changes of state arrive on Raft's main goroutine, in order with Raft's own reports of
// leadership on mb.notify. The callback must never block.
func (n *Node) observeRaft(mb *lifecycle.Member) {
	var ledTerm uint64 // the term in which this node leads; 0 if it does not lead
	var won time.Time  // when it won that term
	mb.Raft.RegisterObserver(raft.NewObserver(nil, false, func(o *raft.Observation) bool {
		switch event := o.Data.(type) {
		case raft.ResumedHeartbeatObservation:
			n.cfg.Logger.Info("a member answers again", "id", event.PeerID)
		case raft.LeaderObservation:
			if event.LeaderID != "" {
				n.metrics.leaderChanges.Inc()
			}
		case raft.RequestPreVoteRequest, raft.RequestVoteRequest: // a candidate has reached this node
			n.rule.unreached.Store(false) // so this node is not cut off from elections
		case raft.RaftState:
			if event == raft.Leader {
				ledTerm, won = mb.Raft.CurrentTerm(), time.Now()
			} else if event == raft.Follower && ledTerm != 0 {
				n.rule.noteStepDown(ledTerm, time.Since(won)) // may make the node abstain
				ledTerm = 0
				// Report the loss of leadership now. Raft itself does so only after it has stored the new term
				// and its vote. On a slow disk, that takes so long that this node's waiters would lose their
				// places in the queues at the next leader.
				select {
				case mb.Notify <- false:
				default:
				}
			}
		}
		return false
	}))
}
