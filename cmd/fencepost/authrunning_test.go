package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"fencepost/httpapi/access"
	"fencepost/scripts/testkit/poll"
)

// guardedCluster is three nodes, each with its own copy of the operator's permissions file. Waiters
// whose clients have gone keep their places, so only a revocation takes one out of a queue.
type guardedCluster struct {
	*processes
	file, admin string
}

func startGuarded(t *testing.T) *guardedCluster {
	if t.Parallel(); testing.Short() {
		t.Skip("waits for many reloads of the permissions")
	}
	c := &guardedCluster{file: filepath.Join(t.TempDir(), "auth.yaml")}
	c.admin = addPrincipal(t, c.file, "ops", "--admin", "--read=", "--acquire=")
	c.processes = startProcessesOn(t, 3, nil, func(n *process) []string {
		c.copyTo(t, n)
		return append(stableFlags(), "--auth-file", n.dir+".yaml", "--waiter-grace", "1m", "--disk-bound", "1h")
	})
	c.awaitHealthy()
	return c
}

func (c *guardedCluster) copyTo(t *testing.T, nodes ...*process) {
	t.Helper()
	for _, n := range nodes {
		if err := access.Save(n.dir+".yaml", loadPermissions(t, c.file)); err != nil {
			t.Fatal(err)
		}
	}
}

func (c *guardedCluster) run(n *process, token, line string) (code int, output string) {
	code, stdout, stderr := command(c.t, "", append(strings.Fields(line), "--endpoints", n.url, "--auth-token", token)...)
	return code, stdout + stderr
}

func (c *guardedCluster) awaitOutput(n *process, line, want string) {
	c.t.Helper()
	poll.Eventually(c.t, fmt.Sprintf("%s at %s says %q", line, n.name, want), func() bool {
		_, out := c.run(n, c.admin, line)
		return regexp.MustCompile(want).MatchString(out)
	})
}

// awaitHealthy also has each node forward a request to the leader.
func (c *guardedCluster) awaitHealthy() {
	c.t.Helper()
	for _, n := range c.nodes {
		c.awaitOutput(n, "cluster status", "3 of 3 voters are up")
	}
}

// deliver copies the file to some nodes, and waits until they use it.
func (c *guardedCluster) deliver(nodes ...*process) {
	c.t.Helper()
	c.copyTo(c.t, nodes...)
	for _, n := range nodes {
		c.awaitOutput(n, "cluster status", "(?m)^"+n.name+" .* "+loadPermissions(c.t, c.file).Digest()+"$")
	}
}

func (c *guardedCluster) restart(n *process) {
	c.t.Helper()
	c.kill(n)
	c.start(n)
	c.awaitReady(n)
	c.awaitHealthy()
}

func (c *guardedCluster) roles() (leader, follower *process) {
	poll.Eventually(c.t, "there is a leader", func() bool {
		url := c.get(c.nodes[0], "/readyz").header.Get("Fencepost-Leader")
		i := slices.IndexFunc(c.nodes, func(n *process) bool { return n.url == url })
		if i >= 0 {
			leader, follower = c.nodes[i], c.nodes[(i+1)%3]
		}
		return i >= 0
	})
	return leader, follower
}

// accepts says whether a node's API takes a request that is signed with a policy's secret.
func (c *guardedCluster) accepts(n *process, p *access.Policy) bool {
	proof := p.Sign(access.Request{Method: "GET", Host: n.http, Target: "/v1/whoami"}, nil)
	return c.do(n, "GET", "/v1/whoami", "", "Authorization", "Fencepost-Node "+proof).status == http.StatusOK
}

func TestTheNodeSecretRotatesWhileNodesLagAndRestart(t *testing.T) {
	c := startGuarded(t)
	old, wait := loadPermissions(t, c.file), "auth wait --auth-file "+c.file
	for _, step := range []string{"rotate-secret", "rotate-secret --finish"} {
		authSays(t, c.file, step, 0, "")
		c.deliver(c.nodes[0])
		c.awaitOutput(c.nodes[0], wait+" --timeout 1s", "not all nodes use the permissions [0-9a-f]{8}: n[23] has [0-9a-f]{8}; n[23] has")
		c.restart(c.nodes[0]) // with the new file
		c.restart(c.nodes[1]) // with the old one
		c.copyTo(t, c.nodes...)
		c.awaitOutput(c.nodes[2], wait, "3 of 3 nodes")
	}
	c.awaitHealthy()
	for _, n := range c.nodes {
		if c.accepts(n, old) || !c.accepts(n, loadPermissions(t, c.file)) {
			t.Errorf("%s does not accept the new secret alone", n.name)
		}
	}
	_, outdated := c.roles()
	c.kill(outdated)
	if err := access.Save(outdated.dir+".yaml", old); err != nil {
		t.Fatal(err)
	}
	c.start(outdated)
	poll.Eventually(t, "Raft refuses the old secret", func() bool { return strings.Contains(outdated.Logs(), "does not know the secret") })
	if c.get(outdated, "/readyz").status == http.StatusOK {
		t.Error("a node with the old secret has joined")
	}
}

func TestANodeRejoinsAfterAPlainEditOfTheSecret(t *testing.T) {
	c := startGuarded(t)
	old := loadPermissions(t, c.file)
	if err := access.Edit(c.file, func(p *access.Policy) error { p.NodeSecret = access.NewSecret(); return nil }); err != nil {
		t.Fatal(err)
	}
	c.deliver(c.nodes...)
	for _, n := range c.nodes {
		c.awaitOutput(n, "cluster status", "(?s)^ATTENTION.*REJECTED FILE: "+n.name+"[^\n]*replaced without a rotation")
		if c.restart(n); c.accepts(n, old) {
			t.Errorf("%s accepts the old secret after its restart", n.name)
		}
	}
	c.awaitOutput(c.nodes[0], "cluster status", "^OK")
}

// A revocation reaches the follower, and then the leader. Whichever is first takes a waiter out.
func TestARevokedWaiterLeavesTheQueue(t *testing.T) {
	c := startGuarded(t)
	leader, follower := c.roles()
	type waiter struct {
		name, token string
		status      int
		answered    chan answer
	}
	groups := []struct{ asks, learns *process }{{follower, follower}, {leader, leader}, {follower, leader}}
	edits := map[string]int{"revoke %s --acquire job": 403, "remove %s": 403, "rotate %s --keep-old 0s": 401}
	waiters := make([][]waiter, len(groups))
	for i := range groups {
		for edit, status := range edits {
			if name := fmt.Sprint(edit[:3], i); i < 2 || status == 403 { // the leader doesn't see a follower's tokens
				waiters[i] = append(waiters[i], waiter{name, addPrincipal(t, c.file, name, "--acquire", "job"), status, make(chan answer, 1)})
			}
		}
	}
	locker := addPrincipal(t, c.file, "locker", "--acquire", "job")
	c.deliver(c.nodes...)
	c.awaitOutput(leader, "acquire job --ttl 1h", "token")
	queue := func() string {
		var lease struct{ Waiters []struct{ Holder string } }
		got := c.do(leader, "GET", "/v1/leases/job", "", "Authorization", "Bearer "+c.admin)
		if err := json.Unmarshal(got.raw, &lease); err != nil || got.status != 200 {
			t.Fatalf("read the queue: %v, %v", got, err)
		}
		return fmt.Sprint(lease.Waiters)
	}
	for i, g := range groups {
		for _, w := range waiters[i] {
			go func() {
				req, _ := http.NewRequestWithContext(t.Context(), "POST", g.asks.url+"/v1/leases/job/acquire", strings.NewReader(`{"holder":"`+w.name+`","wait_ms":300000}`))
				req.Header.Set("Authorization", "Bearer "+w.token)
				if resp, err := http.DefaultClient.Do(req); err != nil {
					w.answered <- answer{err: err}
				} else {
					w.answered <- answerOf(resp)
				}
			}()
			poll.Eventually(t, w.name+" waits", func() bool { return strings.Contains(queue(), w.name) })
		}
		for _, w := range waiters[i] {
			for edit := range edits {
				if edit[:3] == w.name[:3] {
					authSays(t, c.file, fmt.Sprintf(edit, w.name), 0, "")
				}
			}
		}
		c.deliver(g.learns)
		for _, w := range waiters[i] {
			if got := <-w.answered; got.status != w.status || !strings.Contains(string(got.raw), `"reason":"cancelled"`) || strings.Contains(queue(), w.name) {
				t.Errorf("%s: got %v, want %d; the queue is %s", w.name, got, w.status, queue())
			}
		}
	}

	locked := make(chan string, 1)
	go func() {
		code, _, stderr := command(t, "", "lock", "job", "--wait", "forever", "--holder", "locker", "--endpoints", follower.url, "--auth-token", locker, "--", "true")
		locked <- fmt.Sprint("exit ", code, ": ", stderr)
	}()
	poll.Eventually(t, "lock waits", func() bool { return strings.Contains(queue(), "locker") })
	authSays(t, c.file, "revoke locker --acquire job", 0, "")
	c.deliver(c.nodes...)
	if got := <-locked; strings.HasPrefix(got, "exit 0") || !strings.Contains(got, "locker may not acquire job") || queue() != "[]" {
		t.Errorf("lock: %s; the queue is %s", got, queue())
	}
	audited := regexp.MustCompile(`refused: principal=rev2 from=127\S+ via=127`)
	poll.Eventually(t, "the leader logs the address of a follower's client", func() bool { return audited.MatchString(leader.Logs()) })
}

func TestThePermissionForBackupsIsEnoughToSaveOne(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file, backup := filepath.Join(dir, "auth.yaml"), filepath.Join(dir, "backup")
	token := addPrincipal(t, file, "archive", "--backup")
	c := &guardedCluster{processes: startProcesses(t, 3, "--auth-file", file), admin: token}
	for _, n := range c.nodes {
		os.Remove(backup)
		c.awaitOutput(n, "snapshot save "+backup, "saved, complete")
		c.awaitOutput(n, "snapshot restore --yes "+backup, "archive is no admin")
	}
}
