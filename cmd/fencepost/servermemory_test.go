package main

import (
	"slices"
	"testing"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/testtools"
)

func TestANodeHasAMemoryLimitUnlessItIsSwitchedOff(t *testing.T) {
	machine, err := memlimit.FromSystem()
	if err != nil {
		t.Fatal(err)
	}
	for gomemlimit, wantLimit := range map[string]bool{"": true, "off": false} {
		t.Run("GOMEMLIMIT="+gomemlimit, func(t *testing.T) {
			t.Setenv("GOMEMLIMIT", gomemlimit) // the node inherits it
			c := testtools.StartNodes(t, 1)

			var status struct{ Limits []wire.Limit }
			cli.JSON(t, &status, "cluster", "status", "--endpoints", c.Endpoints())

			limited := slices.ContainsFunc(status.Limits, func(l wire.Limit) bool { return l.Name == "memory-limit" && l.Max < machine })
			if limited != wantLimit || len(status.Limits) == 0 {
				t.Errorf("got the limits %+v; want one below the machine's %d bytes: %v", status.Limits, machine, wantLimit)
			}
		})
	}
}
