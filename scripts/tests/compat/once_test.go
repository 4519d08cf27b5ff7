//go:build suite

package compat

import "testing"

// Each version honours the records that the other has written for jobs that share a lease.
func TestNamedOnceRecords(t *testing.T) {
	forEach(t, since(v040), func(t *testing.T, v *version) {
		c := startCluster(t, v)
		run := func(program *version, job, want string) {
			t.Helper()
			if got := c.cli(program, "lock", "nightly", "--once-per=8760h", "--once-name="+job, "--", "echo", "ran"); got != want {
				t.Errorf("job %s under %s: got %q, want %q", job, program.name, got, want)
			}
		}
		run(v, "report", "ran")
		c.upgradeAtOnce()
		run(current, "report", "")
		run(current, "export", "ran")
		run(v, "export", "")
		run(v, "cleanup", "ran")
	})
}
