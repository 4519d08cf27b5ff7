package status

import (
	"fmt"
	"slices"
	"strings"

	"fencepost/cmd/fencepost/internal/display"
	"fencepost/httpapi/wire"
)

// absentHints returns a line of advice for each member that does not answer, although it may still be running. It skips
// a member that a line in s.Problems is already about.
//
// If the cluster has no leader, there are no hints. They suggest removing the member, and a removal needs a leader.
func absentHints(s *wire.Cluster) (lines []string) {
	for _, n := range s.Nodes {
		// A problem that is about one node begins with that node's name.
		explained := slices.ContainsFunc(s.Problems, func(problem string) bool {
			return strings.HasPrefix(problem, n.Name+" ") || strings.HasPrefix(problem, n.Name+":")
		})
		if s.Leader == "" || showsSignOfLife(s, n) || explained {
			continue
		}
		lines = append(lines, fmt.Sprintf("HINT: %s is a member, but does not answer. If it is stopped, start it; if it exits, its log says why. "+
			"If it runs, it may be paused or overloaded, or the network may drop its packets, perhaps only large ones. If it is gone for good, remove it: fencepost cluster remove %s",
			n.Name, display.Quoted(n.Name)))
	}
	return lines
}
