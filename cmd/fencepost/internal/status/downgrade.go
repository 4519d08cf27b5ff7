package status

import (
	"fmt"
	"slices"
	"strings"

	"fencepost/httpapi/wire"
)

// downgradeHints has a line for each node that is down for no known reason. A node that is too old for
// its own snapshot exits before it contacts anybody, so the cluster can't tell it from a stopped one.
func downgradeHints(s *wire.Cluster) (lines []string) {
	for _, n := range s.Nodes {
		explained := slices.ContainsFunc(s.Problems, func(problem string) bool {
			return strings.HasPrefix(problem, n.Name+" ") || strings.HasPrefix(problem, n.Name+":")
		})
		if s.Leader == "" || answers(n) || explained || n.Version == "" {
			continue
		}
		lines = append(lines, fmt.Sprintf("HINT: read the log of %s. If you put an older version on it, it exits at the cluster's log format: install %s again.", n.Name, n.Version))
	}
	return lines
}
