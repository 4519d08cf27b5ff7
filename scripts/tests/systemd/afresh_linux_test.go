//go:build suite

package systemd

import (
	"strings"
	"testing"
)

const (
	startByHand = "timeout 2m fencepost server --config /etc/fencepost/fencepost.yaml"
	emptyData   = "find /var/lib/fencepost/ -mindepth 1 -delete"
	memberIDs   = `fencepost cluster status -o json | grep -oP '"(cluster_)?id": ?"[^"]+"' | sort`
)

// Neither a start by hand nor empty disks replace a member, or issue a token twice.
func TestAnInstalledClusterNeverStartsAfresh(t *testing.T) {
	t.Parallel()
	for _, first := range []version{current, v060} {
		t.Run(first.name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t, first, 3)
			c := newConsole(s.lab, s.nodes...)
			c.run("dpkg -i " + first.path())
			c.follow("install.md", "## Init, copy, start")
			c.awaitVoters(3)
			if first != current {
				c.install(current)
				s.onAll("systemctl stop fencepost")
				for _, m := range s.nodes {
					m.install(current)
				}
				s.onAll("systemctl start fencepost")
				c.awaitVoters(3)
			}
			s.checkStartsByHand(c)
			if first != current {
				s.protectWithoutRestart(c)
			}
			s.checkEmptyDisks(c)
			if first == current {
				s.checkRecovery(c)
			}
		})
	}
}

func (s *site) onAll(script string) (out string) {
	s.t.Helper()
	for _, m := range s.nodes {
		out += m.run(script)
	}
	return out
}

func (m *machine) refuses(script, says string) string {
	m.t.Helper()
	out, err := m.try(script)
	if err == nil || !strings.Contains(out, says) {
		m.t.Fatalf("%s: %s: want a refusal with %q, got %v:\n%s", m.name, script, says, err, out)
	}
	return out
}

func (s *site) checkStartsByHand(c *console) {
	members := c.until(memberIDs)
	var advice string
	for _, m := range s.nodes {
		m.run("systemctl stop fencepost")
		m.refuses("sudo -u fencepost "+startByHand, "systemctl start fencepost")
		advice = m.refuses(startByHand, "systemctl start fencepost")
		m.run("test ! -e /etc/fencepost/data")
	}
	n1 := s.nodes[0]
	for _, command := range []string{"recover --yes", "debug log"} {
		n1.refuses("fencepost "+command+" --config /etc/fencepost/fencepost.yaml", "/var/lib/fencepost")
	}
	n1.run("fencepost debug log --data-dir /var/lib/fencepost")

	n1.run("systemd-run --unit terminal " + advice[strings.LastIndex(advice, "sudo -u"):])
	for _, m := range s.nodes[1:] {
		m.run("systemctl start fencepost")
	}
	c.awaitVoters(3)
	n1.want("systemctl stop terminal; find /var/lib/fencepost ! -user fencepost; systemctl start fencepost", "")
	c.awaitVoters(3)
	if got := c.until(memberIDs); got != members {
		s.t.Fatalf("the members are\n%s\nand were\n%s", got, members)
	}
}

func (s *site) protectWithoutRestart(c *console) {
	const process = "systemctl show --value -p InvocationID fencepost"
	before := s.onAll(process)
	c.sh("fencepost init push --restart")
	if s.onAll(process) != before {
		s.t.Fatal("the push has restarted a node")
	}
}

// checkEmptyDisks restores a backup while systemd keeps restarting the nodes.
func (s *site) checkEmptyDisks(c *console) {
	c.sh("fencepost snapshot save backup.fp")
	last := c.sh("fencepost acquire before -o token")
	s.onAll("systemctl stop fencepost; " + emptyData)
	s.nodes[0].refuses(startByHand, "systemctl start fencepost")
	s.onAll("systemctl start fencepost")
	for _, m := range s.nodes {
		m.await("journalctl -u fencepost | grep 'join-only forbids a new cluster'")
		m.want("ls -A /var/lib/fencepost", "")
	}
	c.fails("fencepost init push --start", 1, "All nodes are lost")

	c.follow("lost.md", "## All nodes are lost")
	s.onAll("grep 'join-only: true' /etc/fencepost/fencepost.yaml")
	if next := c.sh("fencepost acquire after -o token"); parseToken(s.t, next) <= parseToken(s.t, last) {
		s.t.Errorf("got the token %s after %s", next, last)
	}
	c.awaitVoters(3)
}

func (s *site) checkRecovery(c *console) {
	s.onAll("systemctl stop fencepost")
	s.nodes[2].run("fencepost recover --data-dir /var/lib/fencepost --yes")
	for _, m := range s.nodes[:2] {
		m.run(emptyData)
	}
	c.sh("fencepost init push --start")
	c.awaitVoters(3)
}
