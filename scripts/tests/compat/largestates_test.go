//go:build suite

package compat

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// A large state is stored compressed, in many parts. Each version reads what the other has
// written: in a mixed cluster with a recent release, after the upgrade, and from a backup.
func TestLargeTerraformStatesAreReadByBothVersions(t *testing.T) {
	forEach(t, since(v020), func(t *testing.T, v *version) {
		c := startCluster(t, v)
		n1, n2 := c.Nodes[0], c.Nodes[1]
		var states []string // the newest first
		save := func(state string) {
			t.Helper()
			id := fmt.Sprint("run", len(states))
			lock := fmt.Sprintf(`{"ID":%q,"Who":"w"}`, id)
			c.terraform(n1, "LOCK", "", lock, 200)
			c.terraform(n1, "POST", "?ID="+id, state, 200)
			c.terraform(n1, "UNLOCK", "", lock, 200)
			states = slices.Insert(states, 0, state)
		}
		wantStates := func(c *cluster) {
			t.Helper()
			for back, want := range states {
				if got := c.terraform(c.Nodes[0], "GET", fmt.Sprint("?back=", back), "", 200); got != want {
					t.Fatalf("of %d states, back=%d has %d bytes, want %d: %.30q", len(states), back, len(got), len(want), got)
				}
			}
		}
		save(strings.Repeat(randomText(1, 1<<10), 32<<10)) // the largest, which compresses well
		save(randomText(2, 7<<20))
		fromRelease := filepath.Join(t.TempDir(), "release.fp")
		c.cli(v, "snapshot", "save", fromRelease)

		c.upgradeAtLeast(n1)
		c.transfer(n1)
		wantStates(c)
		save(randomText(3, 7<<20))
		c.transfer(n2)
		wantStates(c)

		c.Terminate(c.Nodes[1:]...)
		c.start(current, c.Nodes[1:]...)
		save(randomText(4, 7<<20))
		wantStates(c)
		fromCurrent := filepath.Join(t.TempDir(), "current.fp")
		c.cli(current, "snapshot", "save", fromCurrent)
		old := startCluster(t, v)
		old.cli(v, "snapshot", "restore", fromCurrent, "--force", "--yes")
		wantStates(old)

		c.cli(current, "snapshot", "restore", fromRelease, "--yes")
		states = states[2:]
		wantStates(c)
	})
}
