package status

import (
	"regexp"
	"slices"

	"fencepost/httpapi/wire"
)

// recentContactMS is how recently a voter must have heard from a leader to count as having one.
const recentContactMS = 1000

// raftCertificateExpired reports whether a node says that its Raft certificate, or the CA of that certificate, has
// expired, is just about to, or is not valid yet. Such a node is not ready, and can open no new Raft connection. But it
// keeps the connections that it opened with an earlier certificate, so the cluster may go on working.
func raftCertificateExpired(s *wire.Cluster) bool {
	problem := regexp.MustCompile(`the raft certificate (expired at|expires in 0 min|is not valid before)`) // see certs.Source.Endings
	return slices.ContainsFunc(s.Problems, problem.MatchString)
}

// votersWithLeader counts the voters that lead, or that hear from a leader. They can be a majority even if s names no
// leader, because the node that answered may be the one that has lost its connections.
func votersWithLeader(s *wire.Cluster) (count int) {
	for _, n := range s.Nodes {
		if n.Role == wire.RoleVoter && showsSignOfLife(s, n) && n.LastContactMS < recentContactMS {
			count++
		}
	}
	return count
}
