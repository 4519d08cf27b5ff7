//go:build suite

package systemd

import (
	"fmt"
	"strings"
	"testing"
)

const configChecksums = "find /etc/fencepost -type f -printf '%U %m ' -exec sha256sum {} ';' | sort"

// An unattended upgrade asks nothing, keeps the configuration, and restarts the node. These releases can't run
// beside the current version, so the other nodes stop first. A holder that runs the old program keeps its lease.
func TestUpgradeFromEachReleaseUnderAHolder(t *testing.T) {
	t.Parallel()
	for _, release := range releases {
		t.Run(release.name, func(t *testing.T) {
			t.Parallel()
			var s *site
			if release == v010 {
				s = newSite(t, release, 3)
				s.editExampleConfig()
			} else {
				s = newSite(t, release, 1) // the compatibility suite has the mixed clusters
				s.runInit()
			}
			s.enable()
			n1 := s.nodes[0]
			s.run("systemd-run --unit holder -p KillMode=mixed -E FENCEPOST_CONFIG fencepost lock job --ttl 10m --timeout 10m -- sh -c 'echo $FENCEPOST_TOKEN >/root/token; exec sleep 1h'")
			token := n1.await("grep . token")

			for _, m := range s.nodes[1:] {
				m.run("systemctl stop fencepost")
			}
			for _, m := range s.nodes {
				before := m.run(configChecksums)
				m.install(current)
				m.want(configChecksums, before)
			}
			for _, m := range s.nodes[1:] {
				m.run("systemctl start fencepost")
			}
			for _, m := range s.nodes {
				m.await("cmp /usr/bin/fencepost /proc/$(systemctl show --value -p MainPID fencepost)/exe")
				s.awaitHealthy()
				s.run("fencepost kv put upgraded " + m.name + " --token " + token)
			}
			// dpkg asks only about files that the installed package calls its configuration.
			n1.want("dpkg-deb --ctrl-tarfile "+current.path()+" | tar -xO ./conffiles 2>/dev/null || true", "")
			n1.want("systemctl is-enabled fencepost; systemctl is-active holder", "enabled\nactive")
			s.awaitLease("job", `"held":true`)
			s.awaitLease("job", `"token":`+token)

			n1.run("apt-get purge -y fencepost")
			n1.run("test ! -e /etc/fencepost")
		})
	}
}

// editExampleConfig sets up a cluster as the manual of 0.1.0 says, which had no 'init'.
// That cluster has permissions but no TLS, so its endpoints need http://.
func (s *site) editExampleConfig() {
	s.t.Helper()
	n1 := s.nodes[0]
	n1.write(initFolder+"/admin/fencepost.yaml", "endpoints: [http://10.0.0.1:7001, http://10.0.0.2:7001, http://10.0.0.3:7001]\n")
	n1.run("cd " + initFolder + `
		token=$(fencepost auth add admin --admin --read '' --write '' --acquire '' --auth-file auth.yaml)
		echo "auth-token: $token" >>admin/fencepost.yaml`)
	for _, m := range s.nodes {
		n1.copyTo(m, initFolder+"/auth.yaml", "/etc/fencepost/auth.yaml")
		m.run(fmt.Sprintf(`cd /etc/fencepost; chown fencepost auth.yaml
			sed -i 's/name: n1/name: %s/; s/-addr: 10.0.0.1/-addr: %s/; s/log-json: true/log-json: false/' fencepost.yaml`, m.name, m.address))
	}
}

// The package of 0.2.0 stops at a question over a configured 0.1.0. The current one repairs that.
// Going back with the manual's command keeps the configuration, too.
func TestUpgradeAfterAnUnansweredQuestionAndBack(t *testing.T) {
	t.Parallel()
	need(t, v010, v020)
	m := newSite(t, v010, 1).nodes[0]
	m.run("echo '# edited' >>/etc/fencepost/fencepost.yaml")
	const checksum = "sha256sum /etc/fencepost/fencepost.yaml"
	before := m.run(checksum)
	if out, err := m.try("dpkg -i " + v020.path()); err == nil || !strings.Contains(out, "conffile prompt") {
		t.Fatalf("the fault did not land: %v\n%s", err, out)
	}

	m.install(current)
	m.want("dpkg --audit; "+checksum, before)

	back := commandsAfter(t, "docs/operations/upgrades.md", "## Going back", "$")
	for _, release := range releases {
		m.run(strings.ReplaceAll(back, "OLD.deb", release.path()))
		m.want(checksum, before)
		m.install(current)
		m.want("dpkg --audit; "+checksum, before)
	}
}
