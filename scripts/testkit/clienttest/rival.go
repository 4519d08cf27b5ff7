package clienttest

import (
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testtools"
)

// BesideARival runs the command for each lease while somebody else holds that lease.
// The command must queue for it, and send no write before that.
func (s *Shell) BesideARival(commands map[string][]string) {
	t := s.T
	t.Helper()
	cluster := testtools.StartNodes(t, 1, nodes.StableFlags()...)
	proxy := faultproxy.New(faultproxy.Config{HideNodes: true, Record: true})
	defer proxy.Down()
	front := &faultproxy.Front{Node: cluster.Nodes[0].HTTP}
	if err := proxy.Open(front); err != nil {
		t.Fatal(err)
	}

	for lease, command := range commands {
		cluster.API.Acquire(lease, time.Hour)
		cmd := exec.Command(command[0], command[1:]...)
		cmd.Dir = s.Dir
		cmd.Env = slices.Concat(s.Env, []string{"FENCEPOST_ENDPOINTS=" + front.URL()})
		worker := &nodes.Process{Name: strings.Join(command, " "), Log: filepath.Join(t.TempDir(), "log")}
		if err := worker.Launch(cmd, true); err != nil {
			t.Fatal(err)
		}
		worker.EndWith(t)
		cluster.API.AwaitQueue(lease, 1)
		if err := worker.Kill(); err != nil {
			t.Fatal(err)
		}
	}
	for _, x := range proxy.Seen(faultproxy.Changes) {
		if call := path.Base(x.URL.Path); call != "acquire" && call != "cancel" {
			t.Errorf("a waiting worker sent %s %s", x.Method, x.URL.Path)
		}
	}
}
