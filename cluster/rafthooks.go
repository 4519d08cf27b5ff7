package cluster

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/storage"
	"fencepost/cluster/transport"
)

// ruledTransport asks for no pre-vote while the node must not stand. Raft logs the reason.
// It also tells the rule which terms the node has begun, and in which a later term has deposed it.
type ruledTransport struct {
	*transport.Transport
	rule *eligibility
}

func (t ruledTransport) RequestPreVote(id raft.ServerID, to raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if why := t.rule.verdict().notStand; why != "" {
		return errors.New(why)
	}
	return t.Transport.RequestPreVote(id, to, args, resp)
}

func (t ruledTransport) RequestVote(id raft.ServerID, to raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	t.rule.ownTerm.Store(args.Term)
	return t.Transport.RequestVote(id, to, args, resp)
}

func (t ruledTransport) AppendEntries(id raft.ServerID, to raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	err := t.Transport.AppendEntries(id, to, args, resp)
	if err == nil && resp.Term > args.Term {
		t.rule.deposedIn.Store(args.Term)
	}
	return err
}

// ruledLog tells the rule how each append has ended.
type ruledLog struct {
	*storage.Store
	rule *eligibility
}

func (l ruledLog) StoreLogs(entries []*raft.Log) error {
	err := l.Store.StoreLogs(entries)
	if err == nil || l.Full() != nil { // a full disk is a reason of its own
		l.rule.appendError.Store(nil)
	} else {
		l.rule.appendError.Store(new(err))
	}
	return err
}

// observe acts on Raft's observations where they are made: changes of state on its main goroutine,
// so in order with its own reports. Nothing here may wait.
func (n *Node) observe(mb *member) {
	var ledTerm uint64 // 0: this node does not lead
	var won time.Time
	mb.raft.RegisterObserver(raft.NewObserver(nil, false, func(o *raft.Observation) bool {
		switch event := o.Data.(type) {
		case raft.ResumedHeartbeatObservation:
			n.cfg.Logger.Info("a member answers again", "id", event.PeerID)
		case raft.LeaderObservation:
			if event.LeaderID != "" {
				n.metrics.leaderChanges.Inc()
			}
		case raft.RequestPreVoteRequest, raft.RequestVoteRequest:
			n.rule.unreached.Store(false)
		case raft.RaftState:
			if event == raft.Leader {
				ledTerm, won = mb.raft.CurrentTerm(), time.Now()
			} else if event == raft.Follower && ledTerm != 0 {
				n.rule.noteStepDown(ledTerm, time.Since(won))
				ledTerm = 0
				// Raft reports this only once it has stored the new term and its vote. On a slow disk,
				// this node's waiters would lose their places at the next leader meanwhile.
				select {
				case mb.notify <- false:
				default:
				}
			}
		}
		return false
	}))
}
