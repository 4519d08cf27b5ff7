package fsm

import (
	"google.golang.org/protobuf/proto"

	"fencepost/fsm/fsmpb"
)

// setNode adds or updates the record of a member. The first such command also sets the cluster id. setNode refuses a
// command with another cluster id, and a member that does not support the recorded log format.
func (s *State) setNode(c *fsmpb.SetNode) *fsmpb.Outcome {
	n := c.Node
	if n.GetName() == "" || n.GetId() == "" {
		return invalid("node")
	}
	otherCluster := s.clusterID != "" && s.clusterID != c.ClusterId
	if c.ClusterId == "" || otherCluster {
		return invalid("cluster_id")
	}
	// Understands is the newest log format that the member supports, and s.format is the one that the cluster uses.
	if n.Understands < s.format {
		return invalid("understands")
	}
	s.clusterID = c.ClusterId
	s.putNode(n.Name, n)
	return &fsmpb.Outcome{}
}

// removeNode removes the record of a member, if both its name and its id match. A node that has joined under the same
// name with a new data directory has another id, and stays.
func (s *State) removeNode(c *fsmpb.RemoveNode) *fsmpb.Outcome {
	n, ok := s.nodes.Get(c.Name)
	if !ok || n.Id != c.Id {
		return &fsmpb.Outcome{Code: fsmpb.Code_CODE_NOT_FOUND}
	}
	s.deleteNode(c.Name)
	return &fsmpb.Outcome{}
}

func (s *State) deleteNode(name string) { s.putNode(name, nil) }

// putNode stores a copy of a member's record, or removes the record if n is nil.
func (s *State) putNode(name string, n *fsmpb.Node) {
	if old, ok := s.nodes.Get(name); ok {
		s.digestSum -= nodeDigest(old)
	}
	if n == nil {
		s.nodes.Delete(name)
		return
	}
	n = proto.CloneOf(n)
	s.digestSum += nodeDigest(n)
	s.nodes.Set(name, n)
}
