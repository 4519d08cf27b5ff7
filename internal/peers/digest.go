package peers

import (
	"hash/fnv"
	"strconv"
)

// MembersDigest is equal on nodes that know the same cluster with the same members' URLs. It is "" if none are known.
func (m *Monitor) MembersDigest() string {
	f := m.latest.Load()
	if len(f.Members) == 0 {
		return ""
	}
	digest := fnv.New64a()
	digest.Write([]byte(f.ClusterID))
	for _, member := range f.Members { // in the order of Raft's configuration, which is replicated
		digest.Write([]byte(" " + member.URL))
	}
	return strconv.FormatUint(digest.Sum64(), 36)
}
