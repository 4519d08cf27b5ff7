//go:build suite

package systemd

import (
	"strings"
	"testing"
)

// Version 0.2.0 has written the directory, and the folders were copied by hand. The machines have had the packages
// of different versions.
func TestPushTakesOverAClusterThatWasInstalledByHand(t *testing.T) {
	if testing.Short() {
		t.Skip("boots four machines; the tests of package push cover most of this without any")
	}
	t.Parallel()
	need(t, v020, vNfpm)
	s := newSite(t, v020, 3)
	n1 := s.nodes[0]
	n2 := s.nodes[1]
	n3 := s.nodes[2]
	n2.install(current)
	n3.install(vNfpm)
	c := newConsole(s.lab, s.nodes...)
	s.runInit()
	n1.install(current)
	n3.install(current)
	s.enable()
	n1.copyTo(c.machine, initFolder, "/home/admin/fencepost-cluster")
	c.run("chown -R admin: ~admin/fencepost-cluster; chmod -R go= ~admin/fencepost-cluster")
	c.sh("cd fencepost-cluster; export FENCEPOST_CONFIG=$PWD/admin/fencepost.yaml")

	t.Log("a backup token brings backup.yaml, which replaces the package's sample")
	c.sh("fencepost auth add backup --backup >nodes/n1/backup.token")
	c.follow("tls.md", "## Extra names")
	c.sh("for i in 1 2 3; do curl -fsS --cacert admin/api-ca.crt --resolve locks.example.com:7001:10.0.0.$i https://locks.example.com:7001/livez; done")
	n1.run("systemctl start fencepost-backup.service")

	t.Log("a changed setting restarts its node only on request")
	const process = "systemctl show --value -p InvocationID fencepost"
	before1, before2 := n1.run(process), n2.run(process)
	c.sh("echo '  max-leases: 4321' >>nodes/n2/fencepost.yaml; out=$(fencepost init push); grep 'n2: .* only after a restart' <<<$out")
	n2.want(process, before2)
	c.sh("fencepost init push --restart")
	n1.want(process, before1)
	c.until("grep -w 4321 <<<$(fencepost cluster status -o json)")

	t.Log("the old secret and CAs stay while a machine is unreachable, and nothing waits for it or for a stopped node")
	n3.crash()
	n2.run("systemctl stop fencepost")
	c.sh("cp -r nodes/n1 ~/old; fencepost auth rotate-secret; fencepost auth rotate-secret --finish; for step in new use drop; do fencepost init ca $step; done")
	c.fails("fencepost init push --timeout 1h --connect-timeout 1h", 3, "n1: keeps the old node secret until every member has the new one; waiting for n3")
	n2.want("systemctl show --value -p ActiveState fencepost; grep -c -e BEGIN -e '^[a-z_]*node_secret' /etc/fencepost/{auth.yaml,raft-ca.crt} -h", "inactive\n2\n2")
	n3.start()
	c.sh("fencepost init push --start")
	c.checkAllNodes("000", "--cacert ~/old/api-ca.crt")
	c.checkOldCredentialsAreGone()
	c.awaitVoters(3)
	n1.want(process, before1)

	t.Log("a principal that was removed on a node stays removed")
	c.sh("fencepost auth add leaked --read '' >/dev/null; fencepost init push n2")
	n2.run("fencepost auth remove leaked --auth-file /etc/fencepost/auth.yaml")
	c.fails("fencepost init push", 1, "a push would add leaked")
	c.sh("fencepost auth remove leaked; fencepost init push")

	t.Log("a machine with a changed or unknown host key gets nothing")
	c.sh("fencepost auth add job --read job >/dev/null; sed -i '/^n2,/d; s/^n1,/10.0.0.2,/' ~/.ssh/known_hosts")
	c.fails("fencepost init push n2", 3, "has changed")
	c.sh("sed -i 's/^10.0.0.2,//' ~/.ssh/known_hosts")
	c.fails("fencepost init push n2", 3, "Host key verification failed")
	n2.want("grep -c job: /etc/fencepost/auth.yaml || true", "0")

	t.Log("in a terminal, ssh and sudo ask their questions")
	n2.run("echo admin:sesame-4711 | chpasswd; echo 'admin ALL=(ALL) PASSWD: ALL' >/etc/sudoers.d/zz-password")
	out := c.sh(`see() { timeout 4m sh -c "until grep -qs '$1' ~/screen; do sleep 0.3; done"; }
		{ see 'continue connecting'; echo yes; see 'Password for sudo'; echo sesame-4711; see INSTALLED; } | script -qfec 'fencepost init push n2' ~/screen`)
	if strings.Contains(out, "sesame") {
		t.Errorf("the password was shown:\n%s", out)
	}
	n2.want("grep -c job: /etc/fencepost/auth.yaml", "1")
	c.fails("fencepost init push n2", 3, "a password is required")
}
