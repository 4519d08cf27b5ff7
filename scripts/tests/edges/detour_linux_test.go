//go:build suite

package edges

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

	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testnet"
	"fencepost/scripts/testkit/testtools"
	"fencepost/scripts/testkit/tfcli"
)

// markedPackets matches the packets of the programs that markPackets has wrapped.
const markedPackets = "meta mark 7"

// markPackets returns a script that runs a program in a group whose packets are marked. On
// loopback, nothing else tells senders apart.
func markPackets(n *privateNetwork, program string) string {
	n.t.Helper()
	testtools.Need(n.t, "setpriv")
	n.Run("nft", "add chain inet edgenet marks { type filter hook output priority 0; }; add rule inet edgenet marks meta skgid 4242 meta mark set 7")
	script := filepath.Join(n.t.TempDir(), "marked")
	text := fmt.Sprintf("#!/bin/sh\nexec setpriv --regid 4242 --clear-groups --pdeathsig keep '%s' \"$@\"\n", program)
	if err := os.WriteFile(script, []byte(text), 0o700); err != nil {
		n.t.Fatal(err)
	}
	return script
}

// startGuarded starts three nodes with permissions. The tokens are of "worker", who may use
// names in jobs/ and tf/, and of "ops", who may do everything.
func startGuarded(n *privateNetwork) (c *nodes.TestCluster, worker, ops string) {
	file := filepath.Join(n.t.TempDir(), "auth.yaml")
	var some, all []string
	for _, action := range []string{"--read", "--acquire", "--write", "--watch"} {
		some, all = append(some, action, "jobs/", action, "tf/"), append(all, action, "")
	}
	worker, ops = cli.AddPrincipal(n.t, file, "worker", some...), cli.AddPrincipal(n.t, file, "ops", append(all, "--admin")...)
	c = n.cluster(3, append(nodes.StableFlags(), "--auth-file", file)...)
	c.Token = ops
	return c, worker, ops
}

// caller calls one URL with one token.
type caller struct {
	c     *nodes.TestCluster
	url   string
	token string
}

// want repeats a call under one key while it is unavailable or unknown, and checks its status.
func (k caller) want(status int, method, path, body string, header ...string) (a nodes.Reply) {
	k.c.T.Helper()
	header = append([]string{"Idempotency-Key", rand.Text(), "Authorization", "Bearer " + k.token}, header...)
	poll.Eventually(k.c.T, method+" "+path+" is answered", func() bool {
		a = nodes.Send(method, k.url+path, body, header...)
		return a.Status != 0 && a.Status < 500
	})
	if a.Status != status {
		k.c.T.Fatalf("%s %s: got %.300s, want %d", method, path, a, status)
	}
	return a
}

// watch opens a watch, and returns a function that reads it up to a text. False: it has ended before.
func (k caller) watch(prefix string) (sees func(text string) bool) {
	k.c.T.Helper()
	var resp *http.Response
	poll.Eventually(k.c.T, "a watch is open", func() bool {
		req, _ := http.NewRequestWithContext(k.c.T.Context(), "GET", k.url+"/v1/watch?prefix="+prefix, nil)
		req.Header.Set("Authorization", "Bearer "+k.token)
		var err error
		if resp, err = (&http.Client{Timeout: 3 * time.Minute}).Do(req); err == nil && resp.StatusCode != 200 {
			resp.Body.Close()
		}
		return err == nil && resp.StatusCode == 200
	})
	k.c.T.Cleanup(func() { resp.Body.Close() })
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

// checkEveryCall makes each kind of call, and checks that it is made in the caller's name.
func checkEveryCall(worker, ops caller, name string) {
	t := worker.c.T
	t.Helper()
	lease := "/v1/leases/jobs/" + name
	token := worker.want(200, "POST", lease+"/acquire", `{"holder":"first","ttl_ms":600000}`).Number("token")
	fence, held := []string{"Fencing-Token", fmt.Sprint(token)}, fmt.Sprintf(`{"token":%d}`, token)
	worker.want(200, "POST", lease+"/renew", held)
	worker.want(403, "POST", "/v1/leases/other/acquire", `{"holder":"first"}`)
	ops.want(403, "PUT", "/v1/kv/jobs/"+name, "the token is another principal's", fence...)
	poll.Eventually(t, "a write without an Idempotency-Key is applied", func() bool {
		return nodes.Send("PUT", worker.url+"/v1/kv/jobs/"+name, name, append(fence, "Authorization", "Bearer "+worker.token)...).Status == 200
	})
	if got := worker.want(200, "GET", "/v1/kv/jobs/"+name, ""); string(got.Raw) != name {
		t.Errorf("read %s", got)
	}
	if got := ops.want(200, "GET", "/v1/snapshot", ""); got.Err != nil || !strings.Contains(string(got.Raw), "jobs/"+name) {
		t.Errorf("the backup lacks the key: %v", got.Err)
	}
	worker.want(403, "GET", "/v1/snapshot", "")
	if got := worker.want(200, "GET", "/v1/watch?follow=false&from=1&prefix=jobs/"+name, ""); !strings.Contains(string(got.Raw), `"first"`) {
		t.Errorf("the past lacks the grant: %s", got)
	}

	key, wait := []string{"Idempotency-Key", rand.Text()}, `{"holder":"second","ttl_ms":600000,"wait_ms":300000}`
	waited := make(chan nodes.Reply, 1)
	go func() {
		waited <- nodes.Send("POST", worker.url+lease+"/acquire", wait, append(key, "Authorization", "Bearer "+worker.token)...)
	}()
	poll.Eventually(t, "the second waits", func() bool { return worker.want(200, "GET", lease, "").Number("queue_length") == 1 })
	sees := worker.watch("jobs/" + name)
	worker.want(200, "POST", lease+"/release", held)
	if a := <-waited; a.Status != 200 {
		worker.want(200, "POST", lease+"/acquire", wait, key...)
	}
	if !sees(`"second"`) {
		t.Error("the watch ended before the grant")
	}
}

// newWorkdir keeps its state at a URL, and retries only as often as Terraform does by default.
func newWorkdir(t *testing.T, url, token string) *tfcli.Workdir {
	w := tfcli.New(t, strings.Replace(url, "://", "://terraform:"+token+"@", 1), "1h")
	w.Env = slices.DeleteFunc(w.Env, func(v string) bool { return strings.HasPrefix(v, "TF_HTTP_RETRY_") })
	return w
}

func TestEdgeProxyANodeThatIsCutOffForwards(t *testing.T) {
	t.Parallel()
	testtools.Terraform(t)
	net := enterNetwork(t)
	if net == nil {
		return
	}
	c, workerToken, opsToken := startGuarded(net)
	leader, followers := c.Leader(), c.Followers()
	victim, peer := followers[0], followers[1]
	victim.Program = markPackets(net, c.Program)
	restart := func() {
		c.Kill(victim)
		c.Launch(victim)
	}
	restart()
	c.AwaitReady(victim)
	worker, ops := caller{c, victim.URL(), workerToken}, caller{c, victim.URL(), opsToken}
	cutRaft := func() *testnet.Rule {
		_, port, _ := strings.Cut(victim.Raft, ":")
		rule := net.Filter("tcp dport "+port, "drop")
		poll.Eventually(t, "it has lost its leader", func() bool { return strings.Contains(string(victim.Do("GET", "/readyz", "").Raw), "no leader") })
		return rule
	}
	cutAPI := func(n *nodes.Node) *testnet.Rule {
		return net.Filter(markedPackets+" ip daddr "+strings.TrimSuffix(n.HTTP, ":"+apiPort), "drop")
	}

	t.Log("the Raft port is cut off in the middle of an apply")
	w := newWorkdir(t, victim.URL(), workerToken)
	apply := w.PausedApply()
	raft := cutRaft()
	out, err := apply.GoOn()
	if id := tfcli.Created.FindStringSubmatch(out); err != nil || w.Has("errored.tfstate") || id == nil || !strings.Contains(string(worker.want(200, "GET", "/tf/net", "").Raw), id[1]) {
		t.Fatalf("the state was not saved: %v: %s", err, out)
	}
	if got := worker.want(200, "GET", "/v1/leases/tf/net", ""); got.Body["held"] != false {
		t.Errorf("the lock stays: %s", got)
	}
	checkEveryCall(worker, ops, "without-raft")

	t.Log("it starts while it is cut off, and knows no members from its state")
	restart()
	checkEveryCall(worker, ops, "restarted")

	t.Log("the leader's API drops its packets, too")
	api := cutAPI(leader)
	worker.want(200, "GET", "/v1/leases/tf/net", "")
	checkEveryCall(worker, ops, "relayed")
	w.Apply()

	t.Log("it follows the leader again, but can't reach its API")
	raft.Remove()
	c.AwaitReady(victim)
	checkEveryCall(worker, ops, "following")

	t.Log("it reaches nobody")
	raft, rest := cutRaft(), cutAPI(peer)
	poll.Eventually(t, "it says that nothing was accepted", func() bool {
		answer := victim.Do("POST", "/v1/leases/jobs/"+rand.Text()+"/acquire", `{"holder":"h"}`, "Authorization", "Bearer "+workerToken)
		return answer.Text("code") == "no_leader" && rest.Packets() > 0 // at first, it may say so without trying the peer
	})
	for _, rule := range []*testnet.Rule{raft, api, rest} {
		rule.Remove()
	}
	c.AwaitReady(victim)
	checkEveryCall(worker, ops, "healed")
}
