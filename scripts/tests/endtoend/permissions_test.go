package endtoend

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"fencepost/httpapi/access"
	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// guardedCluster is three nodes, each with its own copy of the operator's permissions file. Waiters
// whose clients have gone keep their places, so only a revocation takes one out of a queue.
type guardedCluster struct {
	*nodes.TestCluster
	file, admin string
}

func startGuarded(t *testing.T) *guardedCluster {
	if t.Parallel(); testing.Short() {
		t.Skip("waits for many reloads of the permissions")
	}
	c := &guardedCluster{file: filepath.Join(t.TempDir(), "auth.yaml")}
	c.admin = cli.AddPrincipal(t, c.file, "ops", "--admin", "--read=", "--acquire=")
	c.TestCluster = nodes.Prepare(t, nodes.Config{Program: testtools.Program(t), Flags: append(nodes.StableFlags(), "--waiter-grace", "1m")})
	c.Token = c.admin
	for _, n := range c.Nodes {
		n.Flags = append(n.Flags, "--auth-file", n.Dir+".yaml")
	}
	c.copyTo(t, c.Nodes...)
	c.Launch(c.Nodes...)
	c.AwaitReady(c.Nodes...)
	c.awaitAllVoters()
	return c
}

func loadPermissions(t testing.TB, file string) *access.Policy {
	t.Helper()
	p, err := access.Load(file)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// edit runs an auth command on the operator's file.
func (c *guardedCluster) edit(line string) {
	c.T.Helper()
	code, stdout, stderr := cli.Run(c.T, "", strings.Fields("auth "+line+" --auth-file "+c.file)...)
	if code != cli.ExitDone {
		c.T.Fatalf("auth %s: exit %d: %s%s", line, code, stdout, stderr)
	}
}

func (c *guardedCluster) copyTo(t testing.TB, to ...*nodes.Node) {
	t.Helper()
	for _, n := range to {
		if err := access.Save(n.Dir+".yaml", loadPermissions(t, c.file)); err != nil {
			t.Fatal(err)
		}
	}
}

func (c *guardedCluster) run(n *nodes.Node, token, line string) (code int, output string) {
	code, stdout, stderr := cli.Run(c.T, "", append(strings.Fields(line), "--endpoints", n.URL(), "--auth-token", token)...)
	return code, stdout + stderr
}

func (c *guardedCluster) awaitOutput(n *nodes.Node, line, want string) {
	c.T.Helper()
	poll.Eventually(c.T, fmt.Sprintf("%s at %s says %q", line, n.Name, want), func() bool {
		_, out := c.run(n, c.admin, line)
		return regexp.MustCompile(want).MatchString(out)
	})
}

// awaitAllVoters also has each node forward a request to the leader.
func (c *guardedCluster) awaitAllVoters() {
	c.T.Helper()
	for _, n := range c.Nodes {
		c.awaitOutput(n, "cluster status", "3 of 3 voters are up")
	}
}

// deliver copies the file to some nodes, and waits until they use it.
func (c *guardedCluster) deliver(to ...*nodes.Node) {
	c.T.Helper()
	c.copyTo(c.T, to...)
	for _, n := range to {
		c.awaitOutput(n, "cluster status", "(?m)^"+n.Name+" .* "+loadPermissions(c.T, c.file).Digest()+"$")
	}
}

func (c *guardedCluster) restart(n *nodes.Node) {
	c.T.Helper()
	c.Kill(n)
	c.Launch(n)
	c.AwaitReady(n)
	c.awaitAllVoters()
}

// accepts says whether a node's API takes a request that is signed with a policy's secret.
func (c *guardedCluster) accepts(n *nodes.Node, p *access.Policy) bool {
	proof := p.Prove(access.Request{Method: "GET", Host: n.HTTP, Target: "/v1/whoami"}, "", nil).Basic
	return n.Do("GET", "/v1/whoami", "", "Authorization", "Fencepost-Node "+proof).Status == http.StatusOK
}

func TestTheNodeSecretRotatesWhileNodesLagAndRestart(t *testing.T) {
	c := startGuarded(t)
	old, wait := loadPermissions(t, c.file), "auth wait --auth-file "+c.file
	for _, step := range []string{"rotate-secret", "rotate-secret --finish"} {
		c.edit(step)
		c.deliver(c.Nodes[0])
		c.awaitOutput(c.Nodes[0], wait+" --timeout 1s", "not all nodes use the permissions [0-9a-f]{8}: n[23] has [0-9a-f]{8}; n[23] has")
		c.restart(c.Nodes[0]) // with the new file
		c.restart(c.Nodes[1]) // with the old one
		c.copyTo(t, c.Nodes...)
		c.awaitOutput(c.Nodes[2], wait, "3 of 3 nodes")
	}
	c.awaitAllVoters()
	for _, n := range c.Nodes {
		if c.accepts(n, old) || !c.accepts(n, loadPermissions(t, c.file)) {
			t.Errorf("%s does not accept the new secret alone", n.Name)
		}
	}
	outdated := c.Follower()
	c.Kill(outdated)
	if err := access.Save(outdated.Dir+".yaml", old); err != nil {
		t.Fatal(err)
	}
	c.Launch(outdated)
	poll.Eventually(t, "Raft refuses the old secret", func() bool { return strings.Contains(outdated.Logs(), "does not know the secret") })
	if outdated.Do("GET", "/readyz", "").Status == http.StatusOK {
		t.Error("a node with the old secret has joined")
	}
}

func TestANodeRejoinsAfterAPlainEditOfTheSecret(t *testing.T) {
	c := startGuarded(t)
	old := loadPermissions(t, c.file)
	if err := access.Edit(c.file, func(p *access.Policy) error { p.NodeSecret = access.NewSecret(); return nil }); err != nil {
		t.Fatal(err)
	}
	c.deliver(c.Nodes...)
	for _, n := range c.Nodes {
		c.awaitOutput(n, "cluster status", "(?s)^ATTENTION.*REJECTED FILE: "+n.Name+"[^\n]*replaced without a rotation")
		if c.restart(n); c.accepts(n, old) {
			t.Errorf("%s accepts the old secret after its restart", n.Name)
		}
	}
	c.awaitOutput(c.Nodes[0], "cluster status", "^OK")
}

// A revocation reaches the follower, and then the leader. Whichever is first takes a waiter out.
func TestARevokedWaiterLeavesTheQueue(t *testing.T) {
	c := startGuarded(t)
	leader, follower := c.Leader(), c.Follower()
	type waiter struct {
		name, token string
		status      int
		answered    chan nodes.Reply
	}
	groups := []struct{ asks, learns *nodes.Node }{{follower, follower}, {leader, leader}, {follower, leader}}
	edits := map[string]int{"revoke %s --acquire job": 403, "remove %s": 403, "rotate %s --keep-old 0s": 401}
	waiters := make([][]waiter, len(groups))
	for i := range groups {
		for edit, status := range edits {
			if name := fmt.Sprint(edit[:3], i); i < 2 || status == 403 { // the leader doesn't see a follower's tokens
				waiters[i] = append(waiters[i], waiter{name, cli.AddPrincipal(t, c.file, name, "--acquire", "job"), status, make(chan nodes.Reply, 1)})
			}
		}
	}
	locker := cli.AddPrincipal(t, c.file, "locker", "--acquire", "job")
	c.deliver(c.Nodes...)
	c.awaitOutput(leader, "acquire job --ttl 1h", "token")
	queue := func() string {
		var lease struct{ Waiters []struct{ Holder string } }
		got := leader.Do("GET", "/v1/leases/job", "", "Authorization", "Bearer "+c.admin)
		if err := json.Unmarshal(got.Raw, &lease); err != nil || got.Status != 200 {
			t.Fatalf("read the queue: %v, %v", got, err)
		}
		return fmt.Sprint(lease.Waiters)
	}
	for i, g := range groups {
		for _, w := range waiters[i] {
			go func() {
				req, _ := http.NewRequestWithContext(t.Context(), "POST", g.asks.URL()+"/v1/leases/job/acquire", strings.NewReader(`{"holder":"`+w.name+`","wait_ms":300000}`))
				req.Header.Set("Authorization", "Bearer "+w.token)
				if resp, err := http.DefaultClient.Do(req); err != nil {
					w.answered <- nodes.Reply{Err: err}
				} else {
					w.answered <- nodes.ReadReply(resp)
				}
			}()
			poll.Eventually(t, w.name+" waits", func() bool { return strings.Contains(queue(), w.name) })
		}
		for _, w := range waiters[i] {
			for edit := range edits {
				if edit[:3] == w.name[:3] {
					c.edit(fmt.Sprintf(edit, w.name))
				}
			}
		}
		c.deliver(g.learns)
		for _, w := range waiters[i] {
			if got := <-w.answered; got.Status != w.status || !strings.Contains(string(got.Raw), `"reason":"cancelled"`) || strings.Contains(queue(), w.name) {
				t.Errorf("%s: got %v, want %d; the queue is %s", w.name, got, w.status, queue())
			}
		}
	}

	locked := make(chan string, 1)
	go func() {
		code, _, stderr := cli.Run(t, "", "lock", "job", "--wait", "forever", "--holder", "locker", "--endpoints", follower.URL(), "--auth-token", locker, "--", "true")
		locked <- fmt.Sprint("exit ", code, ": ", stderr)
	}()
	poll.Eventually(t, "lock waits", func() bool { return strings.Contains(queue(), "locker") })
	c.edit("revoke locker --acquire job")
	c.deliver(c.Nodes...)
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
	token := cli.AddPrincipal(t, file, "archive", "--backup")
	c := &guardedCluster{TestCluster: testtools.StartNodes(t, 3, "--auth-file", file), admin: token}
	for _, n := range c.Nodes {
		os.Remove(backup)
		c.awaitOutput(n, "snapshot save "+backup, "saved, complete")
		c.awaitOutput(n, "snapshot restore --yes "+backup, "archive is no admin")
	}
}

// Real nodes form a cluster with permissions, pass requests on in the caller's name, and take
// a new member. Whoever is not allowed gets nowhere at any of them.
func TestPermissionsOnRealProcesses(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "auth.yaml")
	worker := cli.AddPrincipal(t, file, "worker", "--acquire", "db", "--write", "db/", "--read", "db")
	thief := cli.AddPrincipal(t, file, "thief", "--acquire", "db", "--write", "db/")
	ops := cli.AddPrincipal(t, file, "ops", "--admin")
	c := testtools.StartNodes(t, 3, "--auth-file", file)
	as := func(n *nodes.Node, token string, args ...string) (int, string) {
		t.Helper()
		code, stdout, stderr := cli.Run(t, "", append(args, "--endpoints", n.URL(), "--auth-token", token)...)
		return code, stdout + stderr
	}
	var lease string
	for i, n := range c.Nodes { // two of them are followers
		key := "db/" + n.Name
		if i == 0 {
			code, out := as(n, worker, "acquire", "db", "--ttl", "1h", "-o", "token")
			if lease = strings.TrimSpace(out); code != 0 {
				t.Fatalf("acquire: %d %s", code, out)
			}
		}
		for _, tt := range []struct {
			who  string
			args []string
			code int
			want string
		}{
			{worker, []string{"kv", "put", key, "v", "--token", lease}, 0, ""},
			{thief, []string{"kv", "put", key, "stolen", "--token", lease}, cli.ExitRefused, "forbidden"},
			{thief, []string{"release", "db", "--token", lease}, cli.ExitRefused, "forbidden"},
			{thief, []string{"kv", "get", key}, cli.ExitRefused, "thief may not read " + key},
			{"", []string{"kv", "get", key}, cli.ExitRefused, "unauthenticated"},
			{"wrong", []string{"leases"}, cli.ExitRefused, "unauthenticated"},
			{worker, []string{"cluster", "remove", "n3"}, cli.ExitRefused, "worker is no admin"},
			{ops, []string{"cluster", "status"}, 0, "OK: 3 of 3"},
			{worker, []string{"kv", "get", key}, 0, "v"},
		} {
			if code, out := as(n, tt.who, tt.args...); code != tt.code || !strings.Contains(out, tt.want) {
				t.Errorf("%s: %q: %d %s, want %d with %q", n.Name, tt.args, code, out, tt.code, tt.want)
			}
		}
	}
}
