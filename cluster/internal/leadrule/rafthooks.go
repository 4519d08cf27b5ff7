package leadrule

import (
	"errors"

	"github.com/hashicorp/raft"

	"fencepost/cluster/storage"
	"fencepost/cluster/transport"
)

// This file connects the leadership rule to the Raft library, by wrapping the transport and the log store that Raft
// uses. The rule keeps a node from leading if it has a fault, or has just failed as leader.

// ruledTransport keeps this node from standing for election while the rule forbids it, by failing its requests
// for pre-votes. Raft logs the error, which is the rule's reason.
//
// It also records two facts for the rule: the last term in which this node asked for votes, and the last in which
// it was deposed by a later term.
type ruledTransport struct {
	*transport.Transport
	rule *Rule
}

// WrapTransport returns the transport that Raft must use in place of t.
func (e *Rule) WrapTransport(t *transport.Transport) raft.Transport {
	return ruledTransport{t, e}
}

func (t ruledTransport) RequestPreVote(id raft.ServerID, to raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if why := t.rule.Verdict().WhyNotStand; why != "" {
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
	rule *Rule
}

// WrapLog returns the log store that Raft must use in place of store.
func (e *Rule) WrapLog(store *storage.Store) raft.LogStore { return ruledLog{store, e} }

func (l ruledLog) StoreLogs(entries []*raft.Log) error {
	err := l.Store.StoreLogs(entries)
	if err == nil || l.Full() != nil { // the rule has a separate fact for a full disk
		l.rule.appendError.Store(nil)
	} else {
		l.rule.appendError.Store(new(err))
	}
	return err
}
