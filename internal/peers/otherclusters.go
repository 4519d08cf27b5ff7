package peers

import "fmt"

// This file explains to the operator that a member's address now belongs to a node of another cluster. That happens if
// the address was reused, or if a restore or recovery has replaced one cluster with the other.

// OldNodesPage is the page that says what to do if the nodes of a replaced cluster still run alongside its successor.
const OldNodesPage = "docs/operations/runbook.md#old-nodes-have-come-back"

// OtherClusterProblem returns the message for a member at whose address a node of another cluster answers. node and
// clusterID are those of the node that answers.
func OtherClusterProblem(node, clusterID string) string {
	return fmt.Sprintf("its address answers as node %.64s of another cluster, %.64s. "+
		"If a restore or recovery has replaced one cluster with the other, the old one must stop: see %s. "+
		"If the address was only reused, start the member at a new one, or take it out with 'fencepost cluster remove'", node, clusterID, OldNodesPage)
}

// OtherCluster returns the OtherClusterProblem of the member with this id. It returns "" unless there is no leader,
// the member can't be reached over Raft, and a node of another cluster answers at its address.
func (m *Monitor) OtherCluster(id string) string {
	f := m.latest.Load()
	member, ok := f.member(id)
	// locateError is nil unless the member was looked for over Raft, and not reached.
	if !ok || f.Leader.ID != "" || f.locateError(member) == nil {
		return ""
	}
	return f.otherClusterAt(member)
}

// otherClusterAt returns the OtherClusterProblem of m, or "" if no node of another cluster answers at its address. If
// m has no recorded URL, it compares Raft addresses, because a restarted node has no recorded URLs until it has a
// leader.
func (f *findings) otherClusterAt(m Member) string {
	for c, r := range f.results {
		isOther := c.kind == askStatus && r.ok() && r.status.ClusterID != "" && r.status.ClusterID != f.ClusterID
		hasMembersAddress := c.target == m.URL || m.URL == "" && r.status.RaftAddr == m.RaftAddr
		if isOther && hasMembersAddress {
			return OtherClusterProblem(r.status.Name, r.status.ClusterID)
		}
	}
	return ""
}

// replacedProblem returns the message that m gives about itself if it has stopped because a recovery has replaced
// this cluster. Otherwise it returns "".
func (f *findings) replacedProblem(m Member) string {
	for c, r := range f.results {
		if c.kind == askStatus && r.ok() && r.status.ID == m.ID && r.status.ReplacedBy != "" {
			return r.status.Name + ": " + r.status.Problem
		}
	}
	return ""
}
