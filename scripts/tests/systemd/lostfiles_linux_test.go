//go:build suite

package systemd

import (
	"strconv"
	"strings"
	"testing"
)

const (
	deleteAndRemake = "rm -r /var/lib/fencepost; install -d -o fencepost -m 700 /var/lib/fencepost"
	filesAreGone    = "files of its data directory are gone"
)

// These are the runbook's steps, after data directories were deleted under the packaged unit.
func TestTheRunbookSavesDataWhoseFilesAreGone(t *testing.T) {
	if testing.Short() {
		t.Skip("long: scripts/tests/endtoend follows the same steps without systemd")
	}
	t.Parallel()
	s := newSite(t, current, 3)
	c := newConsole(s.lab, s.nodes...)
	for _, m := range s.nodes {
		m.write("/etc/systemd/system/fencepost.service.d/log.conf", "[Service]\nEnvironment=FENCEPOST_SNAPSHOT_ENTRIES=400 FENCEPOST_TRAILING_ENTRIES=256\n")
	}
	c.install(current)
	c.follow("install.md", "## Init, copy, start")
	c.awaitVoters(3)
	token := c.sh("fencepost acquire writer --ttl 1h -o token")
	c.sh("fencepost kv put kept value --token " + token)

	s.repairFromWholeNode(c, token)
	s.restoreWithoutWholeNode(c, token)

	if got := c.until("fencepost kv get last"); got != "value" {
		t.Errorf("after the restore: got %q", got)
	}
}

func (c *console) awaitStatus(pattern string) {
	c.t.Helper()
	c.until(`status=$(fencepost cluster status || true); echo "$status"; grep -qE '` + pattern + `' <<<"$status"`)
}

// fillJournal writes enough for this many journal files, or until a write fails.
func (c *console) fillJournal(token string, files int) {
	c.t.Helper()
	c.sh("for i in $(seq " + strconv.Itoa(21*files) + "); do head -c 400000 /dev/zero | fencepost kv put large - --timeout 10s --token " + token + " >/dev/null || break; done")
}

func (s *site) repairFromWholeNode(c *console, token string) {
	c.until("fencepost cluster transfer n1")
	for _, m := range s.nodes[:2] {
		m.run(deleteAndRemake)
		c.awaitStatus(m.name + ": " + filesAreGone)
	}
	c.sh("echo '  max-leases: 5000' | tee -a nodes/*/fencepost.yaml")
	c.fails("fencepost init push --restart", 3, "n3: was not restarted: n1 reports that "+filesAreGone)
	c.sh("fencepost snapshot save first.fp")

	c.awaitStatus(`^n3 +[a-z]+ +ok`)
	c.until("fencepost cluster transfer n3")
	for _, m := range s.nodes[:2] {
		m.run("systemctl stop fencepost")
		c.awaitStatus(`^DEGRADED`)
		m.run(emptyData + "; systemctl start fencepost")
		c.awaitStatus(`^` + m.name + ` +voter +ok`)
	}
	c.awaitVoters(3)
	c.sh("fencepost kv get kept")
}

func (s *site) restoreWithoutWholeNode(c *console, token string) {
	s.nodes[2].run("systemctl stop fencepost")
	c.until("fencepost kv get kept")
	c.fillJournal(token, 1)
	c.sh("for i in $(seq 700); do fencepost kv put counter $i --token " + token + " >/dev/null; done")
	c.sh("fencepost kv put last value --token " + token)
	for _, m := range s.nodes[:2] {
		m.await(`ls /var/lib/fencepost/snapshots | awk -F- '$2 > 500 {found = 1} END {exit !found}'`)
		m.run(deleteAndRemake)
		c.awaitStatus(m.name + ": " + filesAreGone)
	}
	s.nodes[2].run("systemctl start fencepost")
	c.awaitStatus(`^n3 .*NOT READY`)
	c.sh("fencepost snapshot save second.fp")

	c.fillJournal(token, 11) // more than a node has open
	if logs := s.onAll("journalctl -u fencepost | grep raft.journal || true"); !strings.Contains(logs, "read-only file system") {
		s.t.Fatalf("no write has failed as the runbook says:\n%s", logs)
	}
	c.follow("runbook.md", "Download what each running node", "10.0.0.1", s.nodes[0].address, "n1.fp", "backup.fp")
	s.onAll("systemctl stop fencepost")
	s.onAll(emptyData)
	c.follow("lost.md", "## All nodes are lost")
	c.awaitVoters(3)
}
