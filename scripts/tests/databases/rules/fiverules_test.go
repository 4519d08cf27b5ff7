package rules

import (
	"slices"
	"sync"
	"testing"

	"fencepost/guard"
	"fencepost/scripts/testkit/testtools"
	"fencepost/scripts/tests/databases/internal/dbserver"
	"fencepost/scripts/tests/databases/internal/shop"
)

func TestFiveRules(t *testing.T) {
	for _, d := range dbserver.All {
		t.Run(string(d), func(t *testing.T) {
			t.Parallel()
			s := shop.NewStore(t, d)
			ports := map[string]int{"direct": s.Port}
			if d == guard.Postgres {
				ports["pgbouncer"] = s.Bouncer(t, append(shop.Levels(d), "keeper", "reader")...)
			}
			// Most cases only wait, so more of them run at once than -parallel would allow.
			var running sync.WaitGroup
			for _, level := range sampleLevels(d) {
				for database := range shop.TakeoverTimeouts {
					running.Go(func() { runRules(t, s, ports, level, database) })
				}
			}
			running.Wait()
		})
	}
}

// sampleLevels lets SAMPLE_SEED choose one of InnoDB's levels beside its default.
func sampleLevels(d guard.Dialect) []string {
	if d != guard.MySQL && d != guard.MariaDB {
		return shop.Levels(d)
	}
	return append(testtools.Sample([]string{"read_uncommitted", "read_committed", "serializable"}), "repeatable_read")
}

// runRules runs one database's cases in turn: PostgreSQL's SERIALIZABLE transactions would fail each other.
func runRules(t *testing.T, s shop.Store, ports map[string]int, level, database string) {
	for route, port := range ports {
		s.Port, s.Level = port, level
		for _, r := range rules {
			if r.database == database && slices.Contains(r.dialects, s.Dialect) {
				t.Run(route+"/"+level+"/"+r.name, func(t *testing.T) { r.check(s.Shop(t, database)) })
			}
		}
	}
}
