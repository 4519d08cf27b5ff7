//go:build suite

package systemd

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
)

const (
	manualPages = "docs/operations/"
	asJob       = " --auth-token-file ~/job/payroll.token --tls-ca ~/job/api-ca.crt"
)

// A console is the operator's shell. It keeps its directory and its variables between commands.
type console struct {
	*machine
	typed int // commands of the manual
}

// newConsole allows for a busy host, on the operator's machine and on the nodes.
func newConsole(l *lab, nodes ...*machine) *console {
	c := &console{machine: l.operator(nodes...)}
	c.runAs("admin", "echo export FENCEPOST_TIMEOUT=4m FENCEPOST_CONNECT_TIMEOUT=1m >.session")
	c.write("/etc/ssh/ssh_config.d/test.conf", "KexAlgorithms curve25519-sha256\n") // the default takes most of a login's CPU time
	for _, m := range nodes {
		m.write("/etc/systemd/system/fencepost.service.d/test.conf", "[Service]\nEnvironment=FENCEPOST_DISK_BOUND=2m "+
			"FENCEPOST_HEARTBEAT_TIMEOUT=2s FENCEPOST_ELECTION_TIMEOUT=2s FENCEPOST_LEADER_LEASE=2s\n")
	}
	return c
}

func inSession(script string) string {
	return ". ~/.session\n" + script + "\n" + `{ export -p | grep FENCEPOST; echo "cd $PWD"; } >~/.session`
}

func (c *console) sh(script string) string {
	c.t.Helper()
	return c.runAs("admin", inSession(script))
}

// fails runs a command that must end with this exit code, and print this text.
func (c *console) fails(command string, code int, says string) {
	c.t.Helper()
	out := c.sh(command + " || echo exit $?")
	if !strings.HasSuffix(out, fmt.Sprint("exit ", code)) || !strings.Contains(out, says) {
		c.t.Fatalf("%s: want exit %d with %q, got:\n%s", command, code, says, out)
	}
}

// until repeats a script in the operator's shell until it succeeds.
func (c *console) until(script string) string {
	c.t.Helper()
	return c.await("runuser -u admin -- bash -eo pipefail <<'END'\n" + inSession(script) + "\nEND")
}

func (c *console) awaitVoters(count int) {
	c.t.Helper()
	c.until(fmt.Sprintf(`status=$(fencepost cluster status); echo "$status"; grep 'OK: %d of %[1]d' <<<"$status"`, count))
}

// follow types the first block after a text on a page, and does what its comments say. The pairs of
// old and new words adapt the commands.
func (c *console) follow(page, text string, pairs ...string) {
	c.t.Helper()
	for line := range strings.Lines(commandsAfter(c.t, manualPages+page, text, "$")) {
		line = strings.NewReplacer(pairs...).Replace(strings.TrimSpace(line))
		c.t.Logf("$ %s\n%s", line, c.enter(line))
		c.typed++
		switch _, comment, _ := strings.Cut(line, " # "); {
		case strings.Contains(comment, "give the jobs the new token"):
			c.giveJob("payroll.token")
		case strings.Contains(comment, "copy admin/api-ca.crt to all clients"):
			c.giveJob("admin/api-ca.crt")
		case strings.Contains(comment, "n4 is a voter"):
			c.sh("grep -E '^n4 +voter' <<'END'\n" + c.until("fencepost cluster status") + "\nEND")
		}
	}
}

// enter runs a command of the manual. It repeats only those that an election on a busy host may fail.
func (c *console) enter(line string) string {
	c.t.Helper()
	switch {
	case strings.Contains(line, "cluster status"):
		return c.until(line)
	case strings.Contains(line, "cluster remove"):
		return c.until(line + " 2>~/error || grep not_found ~/error")
	}
	return c.sh(line)
}

func (c *console) giveJob(file string) {
	c.t.Helper()
	c.sh("mkdir -p ~/job; cp " + file + " ~/job/next; mv ~/job/next ~/job/$(basename " + file + ")")
}

// startHolder starts a job that has only its own auth token and the CA, and returns its fencing token.
func (c *console) startHolder() string {
	c.t.Helper()
	c.giveJob("payroll.token")
	c.giveJob("admin/api-ca.crt")
	c.run(`systemd-run --unit holder -p User=admin -p WorkingDirectory=/home/admin/job fencepost lock payroll --ttl 1m --timeout 2m \
		--endpoints https://10.0.0.1:7001,https://10.0.0.2:7001,https://10.0.0.3:7001 --auth-token-file payroll.token --tls-ca api-ca.crt \
		-- sh -c 'echo $FENCEPOST_TOKEN >fencing-token; exec sleep 1h'`)
	return c.await("grep . ~admin/job/fencing-token")
}

// awaitRenewal waits until the holder has renewed its first lease once more.
func (c *console) awaitRenewal(token string) {
	c.t.Helper()
	const renewals = `fencepost leases payroll -o json | grep -oP '"renewals": ?\K[0-9]+' | sed -n 1p`
	before := c.until(renewals)
	c.until(fmt.Sprintf(`sleep 2; [ "$(%s)" -gt %s ]`, renewals, before))
	c.want("systemctl is-active holder", "active")
	c.sh("fencepost kv put salary/2026 paid --guard held --token " + token + asJob)
}

// New machines become a secure cluster. Then every credential and a node are replaced, and the init
// folder is lost, under a holder. At last all nodes are lost. All commands come from the manual.
func TestTheManualsProceduresOnNewMachines(t *testing.T) {
	t.Parallel()
	s := newSite(t, current, 4)
	c := newConsole(s.lab, s.nodes...)
	const process = "systemctl show --value -p InvocationID fencepost"

	c.sh("fencepost init --dir mistaken n1=10.0.0.9; printf 'HostName 10.0.0.1\\n' >mistaken/ssh_config")
	c.fails("fencepost init push --dir mistaken --ssh-config mistaken/ssh_config", 1, "a machine without the address 10.0.0.9")
	s.nodes[0].want("ls -A /etc/fencepost", "")

	c.follow("install.md", "## Init, copy, start")
	c.awaitVoters(3)
	started := s.nodes[1].run(process)
	s.nodes[1].want("cd /etc/fencepost; stat -c '%n %U %a' auth.yaml raft.key api-ca.crt; systemctl is-enabled fencepost",
		"auth.yaml fencepost 600\nraft.key fencepost 600\napi-ca.crt fencepost 644\nenabled")
	c.follow("install.md", "### Give a job access")
	token := c.startHolder()
	c.follow("backups.md", "## Every day")
	s.nodes[0].run("fencepost snapshot inspect $(ls /var/lib/fencepost-backups/* | tail -n 1)")

	c.sh("mkdir ~/old; cp -p nodes/n2/* payroll.token ~/old")
	c.follow("security.md", "### A token")
	c.checkAllNodes("401", "--cacert admin/api-ca.crt -H @<(echo Authorization: Bearer $(cat ~/old/payroll.token))")
	c.checkAllNodes("200", "--cacert admin/api-ca.crt -H @<(echo Authorization: Bearer $(cat payroll.token))")
	c.follow("security.md", "### The node secret")
	c.follow("tls.md", "## Replace certificates")
	c.follow("tls.md", "## Replace the CA")
	c.checkAllNodes("000", "--cacert ~/old/api-ca.crt")
	c.checkOldCredentialsAreGone()
	c.follow("members.md", "## Replace a node")
	t.Logf("these tasks took %d commands, after the package was installed", c.typed)
	c.awaitVoters(3)
	s.nodes[0].want("systemctl show --value -p ActiveState fencepost", "inactive")
	c.awaitRenewal(token)

	t.Log("the init folder is lost")
	n4ForN1 := []string{"n1", "n4", "10.0.0.1", "10.0.0.4"}
	c.sh("cp admin/token ~/old; cd; rm -r fencepost-cluster")
	c.follow("lost.md", "**1. Fetch the files", n4ForN1...)
	c.sh("cat >cluster.yaml <<'END'\n" + strings.NewReplacer(n4ForN1...).Replace(blockAfter(t, manualPages+"lost.md", "**2. Write `cluster.yaml`")) + "END")
	c.follow("lost.md", "**3. Complete the directory")
	c.fails("fencepost leases --auth-token-file ~/old/token", 1, "unauthenticated")
	c.follow("tls.md", "## Replace the CA")
	c.awaitRenewal(token)
	s.nodes[1].want(process, started)

	t.Log("all nodes are lost")
	c.sh("fencepost snapshot save backup.fp")
	c.run("systemctl stop holder")
	last := c.sh("fencepost acquire after-the-backup -o token")
	for _, m := range s.nodes[1:] {
		m.run("apt-get purge -y fencepost")
		m.install(current)
	}
	c.fails("fencepost init push --start", 1, "All nodes are lost")
	c.follow("lost.md", "## All nodes are lost")
	if got := c.sh("fencepost kv get salary/2026"); got != "paid" {
		t.Errorf("the restored key has %q", got)
	}
	next := c.sh("fencepost acquire payroll/next -o token" + asJob)
	if parseToken(t, next) <= parseToken(t, last) {
		t.Errorf("the new cluster has issued the token %s after %s", next, last)
	}
}

// checkAllNodes asks n1 to n3 who the caller is, without waiting for anything. 000 is a failed connection.
func (c *console) checkAllNodes(status, curlFlags string) {
	c.t.Helper()
	got := c.sh("for i in 1 2 3; do curl -so /dev/null -w '%{http_code} ' " + curlFlags + " https://10.0.0.$i:7001/v1/whoami || true; done")
	if want := strings.TrimSpace(strings.Repeat(status+" ", 3)); got != want {
		c.t.Fatalf("curl %s: got %s, want %s", curlFlags, got, want)
	}
}

// checkOldCredentialsAreGone looks on n1 to n3 for the node secret, the CA and the key of the folder ~/old.
func (c *console) checkOldCredentialsAreGone() {
	c.t.Helper()
	c.sh(`for i in 1 2 3; do
		ssh 10.0.0.$i sudo cat /etc/fencepost/{auth.yaml,raft-ca.crt,raft.key} >~/installed
		for old in $(sed -n 's/^node_secret: //p' ~/old/auth.yaml) $(sed -n 5p ~/old/raft-ca.crt) $(sed -n 3p ~/old/raft.key); do
			if grep -F -e "$old" ~/installed; then exit 1; fi
		done
	done`)
}

func parseToken(t *testing.T, text string) uint64 {
	t.Helper()
	token, err := strconv.ParseUint(text, 10, 64)
	must(t, err)
	return token
}
