package peers

import "fmt"

// OldNodesPage says what to do when the nodes of a replaced cluster run beside its successor.
const OldNodesPage = "docs/operations/runbook.md#old-nodes-have-come-back"

// OtherClusterProblem explains a member at whose address a node of another cluster answers.
func OtherClusterProblem(node, clusterID string) string {
	return fmt.Sprintf("its address answers as node %.64s of another cluster, %.64s. "+
		"If a restore or recovery has replaced one cluster with the other, the old one must stop: see %s. "+
		"If the address was only reused, start the member at a new one, or take it out with 'fencepost cluster remove'", node, clusterID, OldNodesPage)
}

// OtherCluster returns the OtherClusterProblem of a member while there is no leader; "": it has none.
func (m *Monitor) OtherCluster(id string) string {
	f := m.latest.Load()
	member, ok := f.member(id)
	if !ok || f.Leader.ID != "" || f.locateError(member) == nil {
		return ""
	}
	return f.otherClusterAt(member)
}

// otherClusterAt also goes by the Raft address, since a restarted node without a leader has no recorded URLs.
func (f *findings) otherClusterAt(m Member) string {
	for c, r := range f.results {
		isOther := c.kind == askStatus && r.ok() && r.status.ClusterID != "" && r.status.ClusterID != f.ClusterID
		if isOther && (c.target == m.URL || m.URL == "" && r.status.RaftAddr == m.RaftAddr) {
			return OtherClusterProblem(r.status.Name, r.status.ClusterID)
		}
	}
	return ""
}

// replacedProblem quotes a member that has stopped, because this cluster was replaced; "": it has not.
func (f *findings) replacedProblem(m Member) string {
	for c, r := range f.results {
		if c.kind == askStatus && r.ok() && r.status.ID == m.ID && r.status.ReplacedBy != "" {
			return r.status.Name + ": " + r.status.Problem
		}
	}
	return ""
}
