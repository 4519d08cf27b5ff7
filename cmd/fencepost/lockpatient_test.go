package main

import (
	"context"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"fencepost/cmd/fencepost/internal/lock"
	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
)

// patientVariable turns this test binary into the program, with minutes for its notes in a job's record.
// The real one drops a note after a second or two. Package lock tests those limits in fake time.
const patientVariable = "PATIENT_LOCK_TEST"

// clockVariable names a file with the time that this program takes for the present, in RFC 3339.
const clockVariable = "LOCK_TEST_CLOCK_FILE"

func readClockFile() time.Time {
	text, err := os.ReadFile(os.Getenv(clockVariable))
	if err != nil {
		panic(err)
	}
	now, err := time.Parse(time.RFC3339, strings.TrimSpace(string(text)))
	if err != nil {
		panic(err)
	}
	return now
}

// init is the main function of that program. No test can be, because the arguments must begin with "lock".
func init() {
	lock.RunWatcher()
	if os.Getenv(patientVariable) == "" {
		return
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	if os.Getenv(clockVariable) != "" {
		ctx = context.WithValue(ctx, onceClockKey{}, readClockFile)
	}
	code := run(context.WithValue(ctx, lock.NoteLimitKey{}, 2*time.Minute), os.Args[1:], os.Stdin, os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}

// patientLock is onceLock for a test that relies on a note.
func patientLock(t *testing.T, c *nodes.TestCluster, flags, script string) *cli.Lock {
	t.Helper()
	return lockProgram(t, c, flags, "sh", "-c", script)
}

// lockProgram is patientLock for any command.
func lockProgram(t *testing.T, c *nodes.TestCluster, flags string, argv ...string) *cli.Lock {
	t.Helper()
	return lockWithEnv(t, c, os.Environ(), flags, argv...)
}

// lockAtTime is lockProgram on a machine whose clock stands at now, until the command writes to the file of clockVariable.
func lockAtTime(t *testing.T, c *nodes.TestCluster, now, flags string, argv ...string) *cli.Lock {
	t.Helper()
	return lockWithEnv(t, c, append(os.Environ(), clockVariable+"="+scriptFile(t, now, 0o600)), flags, argv...)
}

func lockWithEnv(t *testing.T, c *nodes.TestCluster, env []string, flags string, argv ...string) *cli.Lock {
	t.Helper()
	env = append(env, patientVariable+"=1", "FENCEPOST_ENDPOINTS="+c.Endpoints())
	args := slices.Concat([]string{"--ttl", "10m", "--timeout", "2m"}, strings.Fields(flags), []string{"--"}, argv)
	return cli.StartLock(t, os.Args[0], env, args...)
}
