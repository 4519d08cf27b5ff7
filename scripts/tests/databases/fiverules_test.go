//go:build !only

package databases

import (
	"slices"
	"sync"
	"testing"

	"fencepost/guard"
)

func TestFiveRules(t *testing.T) {
	for _, d := range all {
		t.Run(string(d), func(t *testing.T) {
			t.Parallel()
			s := newStore(t, d)
			ports := map[string]int{"direct": s.port}
			if d == guard.Postgres {
				ports["pgbouncer"] = s.bouncer(append(levels(d), "keeper", "reader")...)
			}
			// Most cases only wait, so more of them run at once than -parallel would allow.
			var running sync.WaitGroup
			for _, level := range levels(d) {
				for database := range takeoverTimeouts {
					running.Go(func() { runRules(t, s, ports, level, database) })
				}
			}
			running.Wait()
		})
	}
}

// runRules runs one database's cases in turn: PostgreSQL's SERIALIZABLE transactions would fail each other.
func runRules(t *testing.T, s store, ports map[string]int, level, database string) {
	for route, port := range ports {
		s.port, s.level = port, level
		for _, r := range rules {
			if r.database == database && slices.Contains(r.dialects, s.dialect) {
				t.Run(route+"/"+level+"/"+r.name, func(t *testing.T) { r.check(s.shop(t, database)) })
			}
		}
	}
}
