package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/clienttest"
	"fencepost/scripts/testkit/testtools"
)

// Each machine is a process that runs the lock command with a shell as its job. That process is
// this test binary, because only a test of this package can set the clock of lock.
func TestEdgeOnceInEachPeriodWhileLeadersAreKilled(t *testing.T) {
	if clock := os.Getenv("ONCE_TEST_CLOCK"); clock != "" {
		now, err := time.Parse(time.RFC3339, clock)
		if err != nil {
			t.Fatal(err)
		}
		ctx := context.WithValue(t.Context(), onceClockKey{}, func() time.Time { return now })
		os.Exit(run(ctx, flag.Args(), os.Stdin, os.Stdout, os.Stderr))
	}
	if testing.Short() {
		t.Skip("200 periods take long")
	}
	t.Parallel()
	c, tmp := testtools.StartNodes(t, 3), t.TempDir()
	zones := []string{"UTC", "Pacific/Auckland", "America/Los_Angeles"}
	clienttest.FirePeriods(t, c, 9, func(machine int, now time.Time, job func(string) error) error {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "--",
			"lock", "daily", "--once-per", "24h", "--ttl", "2m", "--timeout", "2m", "--endpoints", c.Endpoints(),
			"--", "sh", "-c", `echo $FENCEPOST_PERIOD; read code; exit $code`)
		cmd.Env = append(os.Environ(), "ONCE_TEST_CLOCK="+now.Format(time.RFC3339), "TZ="+zones[machine], "TMPDIR="+tmp)
		var said bytes.Buffer
		cmd.Stderr = &said
		in, inErr := cmd.StdinPipe()
		out, outErr := cmd.StdoutPipe()
		if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
			return err
		}
		code := 0
		lines := bufio.NewScanner(out)
		ran := lines.Scan()
		if ran {
			if job(lines.Text()) != nil {
				code = 3
			}
			fmt.Fprintln(in, code)
		}
		err := cmd.Wait()
		if cmd.ProcessState.ExitCode() != code || ran == strings.Contains(said.String(), "already ran") {
			return fmt.Errorf("ran %t, ended with %v, want exit %d: %s", ran, err, code, &said)
		}
		return nil
	})
}
