//go:build orms

package databases

import (
	"testing"

	"fencepost/guard"
	"fencepost/scripts/tests/databases/internal/orms"
)

// What only Java has: JDBC's corners on every database, and the starter and the ShedLock provider with each Spring Boot.
func TestORMAdapterForJava(t *testing.T) {
	t.Parallel()
	var servers []*orms.Server
	for _, d := range ormDialects {
		servers = append(servers, startForORMs(t, d))
	}
	t.Run(orms.Boot3, func(t *testing.T) {
		orms.JavaFeatures(t, ormTools(), orms.Boot3, servers[:1], "LeasedTest", "StartUpTest", "SilentMistakesTest", "SchedulerLockTest")
	})
	t.Run(orms.Boot4, func(t *testing.T) {
		orms.JavaFeatures(t, ormTools(), orms.Boot4, servers, "LeasedTest", "StartUpTest", "SilentMistakesTest", "SchedulerLockTest", "LockProviderTest", "JdbcTest")
	})
}

func TestORMBootCopiesArePausedAndLeadersKilled(t *testing.T) {
	t.Parallel()
	faults, seed := ormFaults()
	server := startForORMs(t, guard.Postgres)
	t.Run("fenced", func(t *testing.T) { orms.BootFaults(t, ormTools(), server, faults, seed) })
	t.Run("control", func(t *testing.T) { orms.BootFaultsWithoutTheFence(t, ormTools(), server) })
}

func TestORMSpringGuideExample(t *testing.T) {
	t.Parallel()
	orms.SpringGuide(t, ormTools(), startForORMs(t, guard.Postgres))
}
