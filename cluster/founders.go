package cluster

import (
	"context"
	"fmt"
	"slices"

	"fencepost/cluster/datadir"
	"fencepost/cluster/internal/lifecycle"
	"fencepost/fsm/fsmpb"
)

// The founders are the nodes that a cluster was formed with. They are in Raft's configuration from the start, but
// each gets its member record only when it registers. Until then, the records don't show that its name is taken.
// This file keeps a joining node from taking such a name, and reports it if that has happened.

// unrecordedFounders returns the ids of the founders that have this name, and no member record yet. It reads the name
// from the id, so it also finds a founder that is down.
func (ms *membership) unrecordedFounders(mb *lifecycle.Member, name string) (ids []string) {
	for _, s := range mb.Configuration().Servers {
		id := string(s.ID)
		if datadir.NameOf(id) == name && ms.machine.Member(id) == nil {
			ids = append(ids, id)
		}
	}
	return ids
}

// isStartingFounder reports whether the member with this id has no record yet, but answers at one of the configured
// peers. A founder starts Raft only after it has polled its peers and found the cluster. So the first leader's
// heartbeats to it can fail although it runs.
func (ms *membership) isStartingFounder(ctx context.Context, id string) bool {
	if ms.machine.Member(id) != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, ms.peers.ShortTimeout())
	defer cancel()
	answers, _ := ms.peers.askAll(ctx, ms.cfg.Peers)
	return slices.ContainsFunc(answers, func(answer PeerStatus) bool { return answer.ID == id })
}

// takenNameProblem describes a founder that can't register, because another member has the record of its name. Leaders
// up to 0.12.0 admit such a member. It returns "" for any other node.
func (ro *roster) takenNameProblem(mb *lifecycle.Member, node *fsmpb.Node) string {
	for _, other := range ro.machine.Members() {
		_, isMember := mb.Server(other.Id)
		if isMember && other.Name == node.Name && other.Id != node.Id {
			return fmt.Sprintf("another member has its name, so it is not ready. While all nodes are up, stop the one at %s. "+
				"Empty that one's data directory, and give it its own --name", other.HttpAddr)
		}
	}
	return ""
}
