package server

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"

	"fencepost/cluster"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/httpapi"
	"fencepost/scripts/testkit/testtools"
)

func TestDevHidesElectionsButNotDiskErrors(t *testing.T) {
	for message, want := range map[string]bool{
		"peer has newer term, stopping replication": true,
		"failed to decode incoming command":         true,
		"failed to flush response":                  true,
		"failed to start pipeline replication to":   true,
		"failed to commit logs":                     false,
		"failed to persist vote":                    false,
	} {
		if got := isHarmlessRaftError(hclog.Error, message); got != want {
			t.Errorf("%q: hidden is %t, want %t", message, got, want)
		}
	}
}

// Profiles are for this machine alone.
func TestProfilesAreServedOnLoopbackOnly(t *testing.T) {
	for _, address := range []string{":6060", "0.0.0.0:6060", "192.0.2.1:6060"} {
		if _, err := serveProfiles(address); err == nil || !strings.Contains(err.Error(), "other machines") {
			t.Errorf("%s: %v", address, err)
		}
	}
	address := fmt.Sprintf("127.0.0.1:%d", testtools.BasePort(t, 0))
	stop, err := serveProfiles(address)
	if err != nil {
		t.Fatal(err)
	}
	defer stop()
	resp, err := http.Get("http://" + address + "/debug/pprof/cmdline")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		t.Errorf("got %s", resp.Status)
	}
}

// A mistake in the settings is the caller's, and a directory that can't be made is not.
func TestOnlyABadConfigurationIsAUsageError(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]int{"": exit.Usage, "n1": exit.Refused} {
		cfg := cluster.DefaultConfig()
		cfg.Name, cfg.DataDir, cfg.Logger = name, file, hclog.NewNullLogger()
		cfg.HTTPAddr, cfg.RaftAddr, cfg.Peers, cfg.Expect = "127.0.0.1:1", "127.0.0.1:2", []string{"http://127.0.0.1:1"}, 1
		err := serveNode(t.Context(), "127.0.0.1:0", "", cfg, httpapi.Options{}, nil, func() {}, unwrapped)
		if exit.Code(err) != want || strings.HasPrefix(err.Error(), "configuration: ") != (want == exit.Usage) {
			t.Errorf("name %q: exit code %d, want %d: %v", name, exit.Code(err), want, err)
		}
	}
}
