package recipes

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"fencepost/integrations/trial"
	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testdocs"
	"fencepost/scripts/testkit/testtools"
)

// nightlyWork notes its run, and lasts until the file "morning" exists.
const nightlyWork = `sh -c 'echo >> runs; until [ -e morning ] || [ ! -e runs ]; do sleep 0.02; done'`

// A switchSite runs nights. Each has its own names for the lease and the old lock.
type switchSite struct {
	*nodes.TestCluster
	redis  *redis
	nights int
}

// countRuns starts each machine's line once the earlier ones work, wait or have skipped.
func (s *switchSite) countRuns(t *testing.T, lines ...string) int {
	s.nights++
	name, dir := fmt.Sprint("night", s.nights), t.TempDir()
	// With the page's period, the test would fail at midnight.
	local := strings.NewReplacer("nightly", name, "./work", nightlyWork, "redis-cli", "redis-cli -h 127.0.0.1 -p "+s.redis.port, "24h", "8760h")
	runs := func() int {
		text, _ := os.ReadFile(dir + "/runs") // missing before the first
		return len(text)
	}
	var ended atomic.Int64
	for i, line := range lines {
		cmd := exec.CommandContext(t.Context(), "sh", "-c", local.Replace(line))
		cmd.Dir = dir
		cmd.Env = append(s.ClientEnv(), "PATH="+filepath.Dir(s.Program)+":"+os.Getenv("PATH"), "FENCEPOST_TTL=10m", "FENCEPOST_TIMEOUT=2m")
		must(t, cmd.Start())
		go func() {
			cmd.Wait() // a skip may exit with 1
			ended.Add(1)
		}()
		trial.Eventually(t, "the machine works, waits or skips", func() bool {
			waiting := s.Nodes[0].Do("GET", "/v1/leases/"+name, "").Number("queue_length")
			return runs()+int(waiting)+int(ended.Load()) > i
		})
		if runs() == 0 {
			t.Fatalf("the first machine did not run %s", line)
		}
	}
	must(t, os.WriteFile(dir+"/morning", nil, 0o600))
	trial.Eventually(t, "all machines end", func() bool { return int(ended.Load()) == len(lines) })
	return runs()
}

func TestSwitchGivesOneRunANightAtEveryStage(t *testing.T) {
	t.Parallel()
	testtools.Need(t, "flock")
	s := &switchSite{redis: startRedis(t), TestCluster: nodes.Start(t, nodes.Config{Program: checkout.Program(t), Count: 1})}
	steps := testdocs.Blocks(t, "docs/guide/comparison.md", "A nightly job under Redis or `flock -n`", "console")
	after := strings.TrimPrefix(steps[1].Text, "$ ")
	for line := range strings.Lines(steps[0].Text) {
		both := strings.TrimPrefix(line, "$ ")
		before := strings.Replace(both, after, "./work", 1)
		for _, night := range [][]string{{before, before}, {before, both}, {both, before}, {both, both}, {both, after}, {after, both}, {after, after}} {
			if got := s.countRuns(t, night...); got != 1 {
				t.Errorf("%q: %d runs, want 1", night, got)
			}
		}
		withoutOnce := strings.Replace(both, "--once-per 24h", "", 1)
		for _, mistake := range [][]string{{withoutOnce, after}, {before, after}} {
			if got := s.countRuns(t, mistake...); got != 2 {
				t.Errorf("%q: %d runs, but the page warns of 2", mistake, got)
			}
		}
	}
}
