package cluster

import (
	"errors"

	"github.com/hashicorp/raft"

	"fencepost/cluster/storage"
	"fencepost/cluster/transport"
)

// ruledTransport asks for no pre-vote while the node must not stand. Raft logs the reason.
type ruledTransport struct {
	*transport.Transport
	rule *eligibility
}

func (t ruledTransport) RequestPreVote(id raft.ServerID, to raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if why := t.rule.whyNotStand(); why != "" {
		return errors.New(why)
	}
	return t.Transport.RequestPreVote(id, to, args, resp)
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
