package peers

import (
	"hash/fnv"
	"strconv"
)

// MembersDigest returns a hash of the cluster's id and its members' URLs, or "" if no members are known. Nodes that
// know the same member list return the same digest, so a client can tell from it when the list has changed.
func (m *Monitor) MembersDigest() string {
	f := m.latest.Load()
	if len(f.Members) == 0 {
		return ""
	}
	digest := fnv.New64a()
	digest.Write([]byte(f.ClusterID))
	for _, member := range f.Members { // the order is that of Raft's configuration, so it is the same on all nodes
		digest.Write([]byte(" " + member.URL))
	}
	return strconv.FormatUint(digest.Sum64(), 36)
}
