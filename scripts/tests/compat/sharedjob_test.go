//go:build suite

package compat

import (
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// shareJob has a released program take turns with the current lock, which adds details to the record.
// run starts the job "shared" for a value, and reports whether it has run it.
func (c *cluster) shareJob(name string, run func(value string) bool) {
	c.t.Helper()
	for _, step := range []struct {
		value, args string
		code        int
		said        string
		due         bool // afterwards
	}{
		{"success", "-- true", 0, "", false},
		{"failure", "-- false", 1, "exited with 1", true},
		{"no start", "--at-most-once -- /no/such/job", 127, "/no/such/job", true},
		{"at most once", "--at-most-once -- false", 1, "exited with 1", false},
	} {
		value := name + ": " + step.value
		lock := []string{"lock", "shared", "--ttl=1h", "--once-for=" + value}
		cmd := c.client(testtools.PatientProgram(c.t), slices.Concat(lock, strings.Fields(step.args))...)
		if step.code == 0 {
			mustOutput(c.t, cmd)
		} else {
			mustFail(c.t, cmd, step.code, step.said)
		}
		c.wantJob(current, `(exit code \d|can't start: not found)$`)
		if ran := run(value); ran != step.due {
			c.t.Errorf("%s: ran %t, want %t", value, ran, step.due)
		}
		if step.due {
			c.wantJob(current, `shared +succeeded`)
		}
		if out := c.cli(current, append(lock, "--", "echo", "ran")...); out != "" {
			c.t.Errorf("%s: the current lock has repeated the job", value)
		}
	}
	c.shareLateAt(name, run)
}

// shareLateAt has a released program succeed after a run for a period, which has late_at.
func (c *cluster) shareLateAt(name string, run func(value string) bool) {
	c.t.Helper()
	yearly := []string{"lock", "shared", "--ttl=1h", "--once-per=8760h", "--", "echo", "ran"}
	c.cli(current, yearly...)
	c.wantLateAt(true)
	if !run(name + ": after a period") {
		c.t.Errorf("%s has not run after a run for a period", name)
	}
	c.wantLateAt(false)
	if out := c.cli(current, yearly...); out != "" {
		c.t.Errorf("after %s, the current lock has repeated the period", name)
	}
	c.cli(current, "lock", "shared", "--ttl=1h", "--", current.program, "kv", "delete", "shared/once")
}

func (c *cluster) wantLateAt(want bool) {
	c.t.Helper()
	if got := c.cli(current, "jobs", "shared", "-o", "json"); strings.Contains(got, `"late_at"`) != want {
		c.t.Errorf("jobs printed %s, want late_at: %t", got, want)
	}
}

// shareJobWithProgram is shareJob for a program that takes the value as its last argument, and prints true or false.
func (c *cluster) shareJobWithProgram(name string, program func() *exec.Cmd) {
	c.t.Helper()
	c.shareJob(name, func(value string) bool {
		cmd := program()
		cmd.Args = append(cmd.Args, value)
		return mustOutput(c.t, cmd) == "true"
	})
}

func (c *cluster) wantJob(v *version, pattern string) {
	c.t.Helper()
	if got := c.cli(v, "jobs", "shared"); !regexp.MustCompile(pattern).MatchString(got) {
		c.t.Errorf("jobs of %s printed %q, want %s", v.name, got, pattern)
	}
}

func TestLocksOfTwoVersionsShareAJob(t *testing.T) {
	forEach(t, since(v040), func(t *testing.T, v *version) {
		c := startCluster(t, current)
		c.shareJob("lock", func(value string) bool {
			return c.cli(v, "lock", "shared", "--ttl=1h", "--once-for="+value, "--", "echo", "ran") == "ran"
		})

		mustFail(t, c.client(v.program, "lock", "shared", "--ttl=1h", "--once-per=8760h", "--", "false"), 1, "")
		c.wantJob(current, `shared +failed .*`+detailsOf(v, 1)+`$`)
		mustFail(t, c.client(testtools.PatientProgram(t), "lock", "shared", "--ttl=1h", "--once-for=last", "--", "/no/such/job"), 127, "")
		if v.has(v070) {
			c.wantJob(v, `shared +failed`)
		}
	})
}

// The healthy machine skips its run if it finds the lease held.
func TestAFailedStartCostsAReleaseNoRun(t *testing.T) {
	forEach(t, since(v070), func(t *testing.T, v *version) {
		c := startCluster(t, current)
		const headStart = 5 * time.Second
		began := time.Now()
		var machines sync.WaitGroup
		for _, job := range []string{"shared/a", "shared/b", "shared/c", "shared/d"} {
			lock := []string{"lock", job, "--ttl=1h", "--once-per=8760h", "--at-most-once"}
			machines.Go(func() {
				broken := c.client(current.program, append(slices.Clone(lock), "--wait=0s", "--", "/no/such/job")...)
				if err := broken.Run(); broken.ProcessState.ExitCode() != 127 {
					t.Errorf("%s: got %v, want exit code 127", broken, err)
				}
			})
			machines.Go(func() {
				healthy := func(wait string) (string, error) {
					return output(c.client(v.program, append(slices.Clone(lock), wait, "--", "echo", "ran")...))
				}
				out, err := healthy("--wait=0s")
				if out == "" && time.Since(began) >= headStart {
					t.Logf("%s: a stall has used up the head start, so only the period must be left: %v", job, err)
					out, err = healthy("--wait=2m")
				}
				if out != "ran\n" {
					t.Errorf("%s printed %q: %v", job, out, err)
				}
			})
		}
		machines.Wait()
		c.wantJob(current, `RESULT(\nshared/. +started .*`+detailsOf(v, 0)+`){4}$`)
	})
}

// detailsOf matches the duration and the result that jobs shows for a run of a release's lock.
func detailsOf(v *version, code int) string {
	if v.has(v080) {
		// A release drops its note of the end in a stall.
		return fmt.Sprintf(`( exit code %d| no end recorded| - +-)`, code)
	}
	return ` - +-`
}

func TestLocksOfTwoVersionsShareALateJob(t *testing.T) {
	forEach(t, since(v070), func(t *testing.T, v *version) {
		c := startCluster(t, current)
		lock := func(program *version, period, command string) *exec.Cmd {
			return c.client(program.program, "lock", "shared", "--ttl=1h", "--once-per="+period, "--", "sh", "-c", command)
		}
		succeed := func(program *version) {
			t.Helper()
			poll.Eventually(t, "a new period begins", func() bool { return mustOutput(t, lock(program, "1s", "echo ran")) == "ran" })
		}
		wantSkip := func(program *version) {
			t.Helper()
			if out := mustOutput(t, lock(program, "8760h", "echo ran")); out != "" {
				t.Errorf("%s has repeated the other version's run", program.name)
			}
		}
		awaitLate := func() {
			t.Helper()
			poll.Eventually(t, "the job is late", func() bool { return strings.Contains(c.cli(current, "jobs", "shared"), "late by") })
		}

		succeed(current)
		wantSkip(v)
		awaitLate()
		c.wantJob(v, `shared +succeeded`)
		mustFail(t, lock(current, "1s", "false"), 1, "")
		c.wantJob(current, `shared +failed .* late by \w+$`)
		c.wantJob(v, `shared +failed`)

		succeed(v)
		c.wantLateAt(v.has(v090))
		wantSkip(current)
		succeed(current)
		awaitLate()
		mustFail(t, lock(v, "1s", "false"), 1, "")
		c.wantJob(current, `shared +failed`)
		c.wantLateAt(v.has(v090)) // a release keeps only the fields that it knows
		succeed(current)
		c.wantLateAt(true)
	})
}
