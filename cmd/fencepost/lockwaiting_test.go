package main

import (
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"syscall"
	"testing"

	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

func TestLockInsideItsOwnJobWarnsAndWaits(t *testing.T) {
	t.Parallel()
	const warning = "is waiting for a lease that it holds"
	c := testtools.StartNodes(t, 1)
	for name, tt := range map[string]struct {
		outer []string
		inner string
		warns bool
	}{
		"directly":        {nil, `"$0" lock directly --wait 100ms -- true`, true},
		"through-another": {nil, `"$0" lock between --ttl 10m -- "$0" lock through-another --wait 100ms -- true`, true},
		"another-slot":    {[]string{"--slots", "2"}, `"$0" lock another-slot --slots 2 --ttl 10m -- true`, false},
	} {
		t.Run(name, func(t *testing.T) {
			args := append([]string{name, "--ttl", "10m"}, tt.outer...)
			l := cli.LockAt(t, c, append(args, "--", "sh", "-c", tt.inner, c.Program)...)
			if tt.warns {
				l.WantExit(75)
			} else {
				l.WantExit(0)
			}
			if got := strings.Count(l.Stderr.String(), warning) == 1; got != tt.warns {
				t.Errorf("it says %q", l.Stderr)
			}
		})
	}
}

func TestAStandbyNamesTheWrongCA(t *testing.T) {
	t.Parallel()
	server := httptest.NewTLSServer(http.NotFoundHandler())
	t.Cleanup(server.Close)
	c := testtools.StartNodes(t, 1)
	env := append(os.Environ(), "FENCEPOST_ENDPOINTS="+server.URL)
	for _, once := range [][]string{nil, {"--once-per", "1h"}} {
		args := append([]string{"job", "--wait", "forever"}, once...)
		l := cli.StartLock(t, c.Program, env, append(args, "--", "true")...)
		poll.Eventually(t, "lock names the cause", func() bool { return strings.Contains(l.Stderr.String(), "certificate") })
		l.Signal(syscall.SIGTERM)
		<-l.Done
	}
}
