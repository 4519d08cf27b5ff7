package orms_test

import (
	"testing"

	"fencepost/guard"
	"fencepost/scripts/tests/databases/internal/orms"
)

func TestORMBootCopiesArePausedAndLeadersKilled(t *testing.T) {
	t.Parallel()
	faults, seed := ormFaults()
	server := startForORMs(t, guard.Postgres)
	t.Run("fenced", func(t *testing.T) { orms.BootFaults(t, ormTools, server, faults, seed) })
	t.Run("control", func(t *testing.T) { orms.BootFaultsWithoutTheFence(t, ormTools, server) })
}

func TestORMSpringGuideExample(t *testing.T) {
	t.Parallel()
	orms.SpringGuide(t, ormTools, startForORMs(t, guard.Postgres))
}
