//go:build suite

package terraform

import (
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
	"fencepost/scripts/testkit/tfcli"
)

const stateLimit = 43 << 20

// mustSendLarge retries as Terraform does.
func mustSendLarge(c *nodes.TestCluster, n *nodes.Node, method, path, body string) (answer string) {
	c.T.Helper()
	poll.Eventually(c.T, method+" "+path+" succeeds", func() bool {
		reply := n.DoContext(c.T.Context(), method, path, body)
		if reply.Err == nil && reply.Status != 200 && reply.Status < 503 {
			c.T.Fatalf("%s %s: %d %.200s", method, path, reply.Status, reply.Raw)
		}
		answer = string(reply.Raw)
		return reply.Err == nil && reply.Status == 200
	})
	return answer
}

// killDuringUpload kills the leader when it has begun to write the parts of a state, and starts it again.
// It returns when the apply is done, and says whether that upload was cut off.
func killDuringUpload(c *nodes.TestCluster, done <-chan struct{}) (landed bool) {
	l := c.Leader()
	var upload uint64
	for upload == 0 {
		select {
		case <-done:
			return false
		case <-time.After(5 * time.Millisecond):
			upload = tfcli.UnfinishedUpload(l, "tf/net")
		}
	}
	c.Kill(l)
	survivor := c.Leader()
	c.Launch(l)
	c.AwaitReady(l)
	<-done
	// The next put is that of a retry which begins anew, or else that of the upload's own end.
	events := mustSendLarge(c, survivor, "GET", fmt.Sprint("/v1/watch?follow=false&prefix=tf/net/.&from=", upload+1), "")
	next := regexp.MustCompile(`event: put\n(?:id: .*\n)?data: .*"tf/net/(\.\w+)"`).FindStringSubmatch(events)
	return next != nil && next[1] == ".next"
}

func TestTerraformSavesALargeStateWhileLeadersAreKilled(t *testing.T) {
	testtools.Terraform(t)
	c := testtools.StartNodes(t, 3)
	c.AwaitHealthy()
	var landed [2]int // through a follower, and at the leader itself
	for round := 0; landed[0] == 0 || landed[1] == 0; round++ {
		if round == 8 {
			t.Fatalf("too few kills have landed during an upload: %d", landed)
		}
		at, kind := c.Follower(), 0
		if landed[0] > 0 {
			at, kind = c.Leader(), 1
		}
		w, text := tfcli.New(t, at.URL(), "1h"), tfcli.Noise(byte(round), 20_000_000)
		w.Grow(text)
		var out string
		var err error
		done := make(chan struct{})
		go func() {
			defer close(done)
			out, err = w.Run("apply", "-auto-approve", "-replace=terraform_data.it")
		}()
		if killDuringUpload(c, done) {
			landed[kind]++
		}
		if <-done; err != nil {
			t.Fatalf("apply %d: %v: %s", round, err, out)
		}
		id, state := tfcli.Created.FindStringSubmatch(out), mustSendLarge(c, at, "GET", "/tf/net", "")
		if id == nil || !strings.Contains(state, id[1]) || !strings.Contains(state, text) {
			t.Fatalf("after apply %d, the state has %d bytes, and lacks its resource or its output: %s", round, len(state), out)
		}
		if l := c.Leader(); tfcli.UnfinishedUpload(l, "tf/net") != 0 || c.API.Do("GET", "/v1/leases/tf/net", "").Body["held"] != false {
			t.Fatalf("apply %d has left parts or its lock", round)
		}
	}
	t.Logf("kills during an upload: %d", landed)
}

// Terraform shows only the status, and it must be that one: after a broken connection it would retry.
func TestTerraformReportsAStateAboveTheLimit(t *testing.T) {
	testtools.Terraform(t)
	c := testtools.StartStable(t)
	w := tfcli.New(t, c.Follower().URL(), "1h")
	w.Env = append(w.Env, "TF_HTTP_RETRY_MAX=0")
	before := w.Apply()
	w.Write("large.tfstate", `{"version":4,"serial":9,"lineage":"x","outputs":{"large":{"type":"string","value":"`+strings.Repeat("x", stateLimit)+`"}}}`)
	if out, err := w.Run("state", "push", "-force", "large.tfstate"); err == nil || !strings.Contains(out, "HTTP error: 413") {
		t.Errorf("got %v: %s", err, out)
	}
	wantState(c, before)
}

const encryption = `
terraform {
  encryption {
    key_provider "pbkdf2" "it" { passphrase = "correct horse battery staple" }
    method "aes_gcm" "it" { keys = key_provider.pbkdf2.it }
    method "unencrypted" "before" {}
    state {
      method = method.aes_gcm.it
      fallback { method = method.unencrypted.before }
    }
  }
}
`

func TestTerraformStateEncryptedByOpenTofu(t *testing.T) {
	testtools.Need(t, "tofu")
	c := testtools.StartStable(t)
	w := tfcli.New(t, c.Follower().URL(), "1h")
	w.Program, _ = exec.LookPath("tofu")
	w.Must("init", "-reconfigure")
	w.Grow("a password")
	w.Apply()
	text := tfcli.Noise(1, 32<<20-2000) // the rest of the state takes less
	w.Write("encryption.tf", encryption)
	w.Grow(text)
	w.Apply()
	if got := w.Must("output", "-raw", "large"); got != text {
		t.Errorf("the output has %d bytes: %.200s", len(got), got)
	}
	l := c.Leader()
	state := mustSendLarge(c, l, "GET", "/tf/net", "")
	if stored := c.API.Metric(l, "fencepost_data_bytes"); len(state) < 42<<20 || !strings.Contains(state, `"encrypted_data"`) || stored > len(state)*77/100 {
		t.Errorf("the state has %d bytes, and is stored in %d: %.200s", len(state), stored, state)
	}
	if !strings.Contains(mustSendLarge(c, l, "GET", "/tf/net?back=1", ""), "a password") {
		t.Error("the state from before is not plain")
	}
	mustSendLarge(c, l, "DELETE", "/tf/net?earlier=true", "")
	if status := l.DoContext(t.Context(), "GET", "/tf/net?back=1", "").Status; status != 404 {
		t.Errorf("the plain state after DELETE: got %d", status)
	}
}
