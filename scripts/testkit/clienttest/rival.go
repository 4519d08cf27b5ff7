package clienttest

import (
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testtools"
)

// BesideARival runs the command for each lease while somebody else holds that lease.
// The command must fail, show the refusal, and send no write. A proxy cuts its wait short.
func (s *Shell) BesideARival(commands map[string][]string) {
	t := s.T
	t.Helper()
	cluster := testtools.StartNodes(t, 1, nodes.StableFlags()...)
	proxy := faultproxy.New(faultproxy.Config{HideNodes: true, Record: true})
	defer proxy.Down()
	wait := regexp.MustCompile(`"wait_ms": ?\d+`)
	proxy.Inject(faultproxy.PathEndsWith("/acquire"), func(x *faultproxy.Exchange) {
		x.Content = wait.ReplaceAll(x.Content, []byte(`"wait_ms":1`))
		faultproxy.Pass(x)
	})
	front := &faultproxy.Front{Node: cluster.Nodes[0].HTTP}
	if err := proxy.Open(front); err != nil {
		t.Fatal(err)
	}

	for lease, command := range commands {
		cluster.API.Acquire(lease, time.Hour)
		cmd := exec.Command(command[0], command[1:]...)
		cmd.Dir = s.Dir
		cmd.Env = slices.Concat(s.Env, []string{"FENCEPOST_ENDPOINTS=" + front.URL()})
		out, err := cmd.CombinedOutput()
		if err == nil || !strings.Contains(string(out), "Held") {
			t.Errorf("%q: want a refusal and a failure, got %v:\n%s", command, err, out)
		}
	}
	for _, x := range proxy.Seen(faultproxy.Changes) {
		if call := path.Base(x.URL.Path); call != "acquire" && call != "cancel" {
			t.Errorf("a refused worker sent %s %s", x.Method, x.URL.Path)
		}
	}
}
