package main

import (
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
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
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	t.Cleanup(server.Close)
	program := testtools.StartNodes(t, 1).Program
	for _, once := range []string{"", "--once-per=1h"} {
		args := strings.Fields("lock job --wait forever --endpoints " + server.URL + " " + once + " -- true")
		path := filepath.Join(t.TempDir(), "stderr")
		stderr, err := os.Create(path)
		if err != nil {
			t.Fatal(err)
		}
		standby := exec.CommandContext(t.Context(), program, args...)
		standby.Stderr = stderr
		if err := standby.Start(); err != nil {
			t.Fatal(err)
		}
		stderr.Close()
		t.Cleanup(func() { standby.Wait() })
		poll.Eventually(t, "lock names the cause", func() bool {
			said, _ := os.ReadFile(path)
			return strings.Contains(string(said), "certificate")
		})
	}
}
