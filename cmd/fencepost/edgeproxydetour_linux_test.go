//go:build edges

package main

import (
	"bufio"
	"crypto/rand"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// edgeproxyMarked matches the packets of the programs that edgeproxyMark has wrapped.
const edgeproxyMarked = "meta mark 7"

// edgeproxyMark returns a script that runs a program in a group whose packets are marked. On
// loopback, nothing else tells senders apart.
func edgeproxyMark(n *edgenet, program string) string {
	n.t.Helper()
	testtools.Need(n.t, "setpriv")
	n.run("nft", "add chain inet edgenet marks { type filter hook output priority 0; }; add rule inet edgenet marks meta skgid 4242 meta mark set 7")
	script := filepath.Join(n.t.TempDir(), "marked")
	text := fmt.Sprintf("#!/bin/sh\nexec setpriv --regid 4242 --clear-groups --pdeathsig keep '%s' \"$@\"\n", program)
	if err := os.WriteFile(script, []byte(text), 0o700); err != nil {
		n.t.Fatal(err)
	}
	return script
}

// edgeproxyGuarded starts three nodes with permissions. The tokens are of "worker", who may use
// names in jobs/ and tf/, and of "ops", who may do everything.
func edgeproxyGuarded(n *edgenet) (c *processes, worker, ops string) {
	file := filepath.Join(n.t.TempDir(), "auth.yaml")
	var some, all []string
	for _, action := range []string{"--read", "--acquire", "--write", "--watch"} {
		some, all = append(some, action, "jobs/", action, "tf/"), append(all, action, "")
	}
	worker, ops = addPrincipal(n.t, file, "worker", some...), addPrincipal(n.t, file, "ops", append(all, "--admin")...)
	return n.cluster(3, nil, append(stableFlags(), "--auth-file", file)...), worker, ops
}

// edgeproxyRoles returns the leader and its followers, without a token.
func edgeproxyRoles(c *processes) (leader *process, followers []*process) {
	poll.Eventually(c.t, "a node leads", func() bool {
		followers = nil
		for _, n := range c.nodes {
			if c.get(n, "/readyz").header.Get("Fencepost-Leader") == n.url {
				leader = n
			} else {
				followers = append(followers, n)
			}
		}
		return len(followers) == len(c.nodes)-1
	})
	return leader, followers
}

// edgeproxyCaller calls one URL with one token.
type edgeproxyCaller struct {
	c     *processes
	at    *process
	token string
}

// want repeats a call under one key while it is unavailable or unknown, and checks its status.
func (k edgeproxyCaller) want(status int, method, path, body string, header ...string) (a answer) {
	k.c.t.Helper()
	header = append([]string{"Idempotency-Key", rand.Text(), "Authorization", "Bearer " + k.token}, header...)
	poll.Eventually(k.c.t, method+" "+path+" is answered", func() bool {
		a = k.c.do(k.at, method, path, body, header...)
		return a.status != 0 && a.status < 500
	})
	if a.status != status {
		k.c.t.Fatalf("%s %s: got %.300s, want %d", method, path, a, status)
	}
	return a
}

// watch opens a watch, and returns a function that reads it up to a text. False: it has ended before.
func (k edgeproxyCaller) watch(prefix string) (sees func(text string) bool) {
	k.c.t.Helper()
	var resp *http.Response
	poll.Eventually(k.c.t, "a watch is open", func() bool {
		req, _ := http.NewRequestWithContext(k.c.t.Context(), "GET", k.at.url+"/v1/watch?prefix="+prefix, nil)
		req.Header.Set("Authorization", "Bearer "+k.token)
		var err error
		if resp, err = (&http.Client{Timeout: 3 * time.Minute}).Do(req); err == nil && resp.StatusCode != 200 {
			resp.Body.Close()
		}
		return err == nil && resp.StatusCode == 200
	})
	k.c.t.Cleanup(func() { resp.Body.Close() })
	lines := bufio.NewScanner(resp.Body)
	return func(text string) bool {
		for lines.Scan() {
			if strings.Contains(lines.Text(), text) {
				return true
			}
		}
		return false
	}
}

// edgeproxyEveryCall makes each kind of call, and checks that it is made in the caller's name.
func edgeproxyEveryCall(worker, ops edgeproxyCaller, name string) {
	t := worker.c.t
	t.Helper()
	lease := "/v1/leases/jobs/" + name
	token := worker.want(200, "POST", lease+"/acquire", `{"holder":"first","ttl_ms":600000}`).number("token")
	fence, held := []string{"Fencing-Token", fmt.Sprint(token)}, fmt.Sprintf(`{"token":%d}`, token)
	worker.want(200, "POST", lease+"/renew", held)
	worker.want(403, "POST", "/v1/leases/other/acquire", `{"holder":"first"}`)
	ops.want(403, "PUT", "/v1/kv/jobs/"+name, "the token is another principal's", fence...)
	poll.Eventually(t, "a write without an Idempotency-Key is applied", func() bool {
		return worker.c.do(worker.at, "PUT", "/v1/kv/jobs/"+name, name, append(fence, "Authorization", "Bearer "+worker.token)...).status == 200
	})
	if got := worker.want(200, "GET", "/v1/kv/jobs/"+name, ""); string(got.raw) != name {
		t.Errorf("read %s", got)
	}
	if got := ops.want(200, "GET", "/v1/snapshot", ""); got.err != nil || !strings.Contains(string(got.raw), "jobs/"+name) {
		t.Errorf("the backup lacks the key: %v", got.err)
	}
	worker.want(403, "GET", "/v1/snapshot", "")
	if got := worker.want(200, "GET", "/v1/watch?follow=false&from=1&prefix=jobs/"+name, ""); !strings.Contains(string(got.raw), `"first"`) {
		t.Errorf("the past lacks the grant: %s", got)
	}

	key, wait := []string{"Idempotency-Key", rand.Text()}, `{"holder":"second","ttl_ms":600000,"wait_ms":300000}`
	waited := make(chan answer, 1)
	go func() {
		waited <- worker.c.do(worker.at, "POST", lease+"/acquire", wait, append(key, "Authorization", "Bearer "+worker.token)...)
	}()
	poll.Eventually(t, "the second waits", func() bool { return worker.want(200, "GET", lease, "").number("queue_length") == 1 })
	sees := worker.watch("jobs/" + name)
	worker.want(200, "POST", lease+"/release", held)
	if a := <-waited; a.status != 200 {
		worker.want(200, "POST", lease+"/acquire", wait, key...)
	}
	if !sees(`"second"`) {
		t.Error("the watch ended before the grant")
	}
}

// edgeproxyTerraformer keeps its state at a URL, and retries only as often as Terraform does by default.
func edgeproxyTerraformer(t *testing.T, at *process, token string) *terraformer {
	w := newTerraformer(t, &process{url: strings.Replace(at.url, "://", "://terraform:"+token+"@", 1)}, "1h")
	w.env = slices.DeleteFunc(w.env, func(v string) bool { return strings.HasPrefix(v, "TF_HTTP_RETRY_") })
	return w
}

func TestEdgeProxyANodeThatIsCutOffForwards(t *testing.T) {
	t.Parallel()
	testtools.Terraform(t)
	net := edgenetEnter(t)
	if net == nil {
		return
	}
	c, workerToken, opsToken := edgeproxyGuarded(net)
	leader, followers := edgeproxyRoles(c)
	victim, peer := followers[0], followers[1]
	c.bin = edgeproxyMark(net, c.bin)
	restart := func() {
		c.kill(victim)
		c.start(victim)
	}
	restart()
	c.awaitReady(victim)
	worker, ops := edgeproxyCaller{c, victim, workerToken}, edgeproxyCaller{c, victim, opsToken}
	cutRaft := func() *edgenetRule {
		_, port, _ := strings.Cut(victim.raft, ":")
		rule := net.drop("tcp dport " + port)
		poll.Eventually(t, "it has lost its leader", func() bool { return strings.Contains(string(c.get(victim, "/readyz").raw), "no leader") })
		return rule
	}
	cutAPI := func(n *process) *edgenetRule {
		return net.drop(edgeproxyMarked + " ip daddr " + strings.TrimSuffix(n.http, ":"+edgenetPort))
	}

	t.Log("the Raft port is cut off in the middle of an apply")
	w := edgeproxyTerraformer(t, victim, workerToken)
	apply := w.pausedApply()
	raft := cutRaft()
	out, err := apply.goOn()
	if id := created.FindStringSubmatch(out); err != nil || w.has("errored.tfstate") || id == nil || !strings.Contains(string(worker.want(200, "GET", "/tf/net", "").raw), id[1]) {
		t.Fatalf("the state was not saved: %v: %s", err, out)
	}
	if got := worker.want(200, "GET", "/v1/leases/tf/net", ""); got.body["held"] != false {
		t.Errorf("the lock stays: %s", got)
	}
	edgeproxyEveryCall(worker, ops, "without-raft")

	t.Log("it starts while it is cut off, and knows no members from its state")
	restart()
	edgeproxyEveryCall(worker, ops, "restarted")

	t.Log("the leader's API drops its packets, too")
	api := cutAPI(leader)
	worker.want(200, "GET", "/v1/leases/tf/net", "")
	edgeproxyEveryCall(worker, ops, "relayed")
	w.apply()

	t.Log("it follows the leader again, but can't reach its API")
	raft.remove()
	c.awaitReady(victim)
	edgeproxyEveryCall(worker, ops, "following")

	t.Log("it reaches nobody")
	raft, rest := cutRaft(), cutAPI(peer)
	poll.Eventually(t, "it says that nothing was accepted", func() bool {
		return c.do(victim, "POST", "/v1/leases/jobs/"+rand.Text()+"/acquire", `{"holder":"h"}`, "Authorization", "Bearer "+workerToken).text("code") == "no_leader"
	})
	for _, rule := range []*edgenetRule{raft, api, rest} {
		rule.remove()
	}
	c.awaitReady(victim)
	edgeproxyEveryCall(worker, ops, "healed")
}
