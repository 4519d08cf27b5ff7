package main

import (
	"encoding/base64"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

const stateLimit = 43 << 20

// noise is text that compresses no better than an encrypted state.
func noise(seed byte, size int) string {
	b := make([]byte, size/4*3)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(b)
	return base64.StdEncoding.EncodeToString(b)
}

func (w *terraformer) write(file, text string) {
	w.t.Helper()
	if err := os.WriteFile(filepath.Join(w.dir, file), []byte(text), 0o600); err != nil {
		w.t.Fatal(err)
	}
}

// grow makes the text a part of the next state.
func (w *terraformer) grow(text string) {
	w.t.Helper()
	w.write("large.txt", text)
	w.write("large.tf", "output \"large\" {\n value = file(\"large.txt\")\n sensitive = true\n}\n")
}

// sendLarge is do without a timeout.
func (c *processes) sendLarge(n *process, method, path, body string) (status int, answer string) {
	r, err := http.NewRequestWithContext(c.t.Context(), method, n.url+path, strings.NewReader(body))
	if err != nil {
		return 0, err.Error()
	}
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(r)
	if err != nil {
		return 0, err.Error()
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(resp.Body)
	if err != nil {
		return 0, err.Error()
	}
	return resp.StatusCode, string(raw)
}

// mustSendLarge retries as Terraform does.
func (c *processes) mustSendLarge(n *process, method, path, body string) (answer string) {
	c.t.Helper()
	poll.Eventually(c.t, method+" "+path+" succeeds", func() (ok bool) {
		var status int
		if status, answer = c.sendLarge(n, method, path, body); status != 200 && status != 0 && status < 503 {
			c.t.Fatalf("%s %s: %d %.200s", method, path, status, answer)
		}
		return status == 200
	})
	return answer
}

// unfinishedUpload is the version of the key that exists while a state has parts but no head; 0: there is none.
func (c *processes) unfinishedUpload(n *process, name string) uint64 {
	return c.do(n, "GET", "/v1/kv/"+name+"/.next?consistency=stale", "", "Accept", "application/json").number("version")
}

// killDuringUpload kills the leader when it has begun to write the parts of a state, and starts it again.
// It returns when the apply is done, and says whether that upload was cut off.
func (c *processes) killDuringUpload(done <-chan struct{}) (landed bool) {
	l := c.leader()
	var upload uint64
	for upload == 0 {
		select {
		case <-done:
			return false
		case <-time.After(5 * time.Millisecond):
			upload = c.unfinishedUpload(l, "tf/net")
		}
	}
	c.kill(l)
	survivor := c.leader(l)
	c.start(l)
	c.awaitReady(l)
	<-done
	// The next put is that of a retry which begins anew, or else that of the upload's own end.
	events := c.mustSendLarge(survivor, "GET", fmt.Sprint("/v1/watch?follow=false&prefix=tf/net/.&from=", upload+1), "")
	next := regexp.MustCompile(`event: put\n(?:id: .*\n)?data: .*"tf/net/(\.\w+)"`).FindStringSubmatch(events)
	return next != nil && next[1] == ".next"
}

func TestTerraformSavesALargeStateWhileLeadersAreKilled(t *testing.T) {
	testtools.Terraform(t)
	c := startProcesses(t, 3)
	c.awaitMembers()
	var landed [2]int // through a follower, and at the leader itself
	for round := 0; landed[0] == 0 || landed[1] == 0; round++ {
		if round == 8 {
			t.Fatalf("too few kills have landed during an upload: %d", landed)
		}
		at, kind := c.follower(), 0
		if landed[0] > 0 {
			at, kind = c.leader(), 1
		}
		w, text := newTerraformer(t, at, "1h"), noise(byte(round), 20_000_000)
		w.grow(text)
		var out string
		var err error
		done := make(chan struct{})
		go func() {
			defer close(done)
			out, err = w.run("apply", "-auto-approve", "-replace=terraform_data.it")
		}()
		if c.killDuringUpload(done) {
			landed[kind]++
		}
		if <-done; err != nil {
			t.Fatalf("apply %d: %v: %s", round, err, out)
		}
		id, state := created.FindStringSubmatch(out), c.mustSendLarge(at, "GET", "/tf/net", "")
		if id == nil || !strings.Contains(state, id[1]) || !strings.Contains(state, text) {
			t.Fatalf("after apply %d, the state has %d bytes, and lacks its resource or its output: %s", round, len(state), out)
		}
		if l := c.leader(); c.unfinishedUpload(l, "tf/net") != 0 || c.mustDo("GET", "/v1/leases/tf/net", "").body["held"] != false {
			t.Fatalf("apply %d has left parts or its lock", round)
		}
	}
	t.Logf("kills during an upload: %d", landed)
}

// Terraform shows only the status, and it must be that one: after a broken connection it would retry.
func TestTerraformReportsAStateAboveTheLimit(t *testing.T) {
	testtools.Terraform(t)
	c := startStable(t)
	w := newTerraformer(t, c.follower(), "1h")
	w.env = append(w.env, "TF_HTTP_RETRY_MAX=0")
	before := w.apply()
	w.write("large.tfstate", `{"version":4,"serial":9,"lineage":"x","outputs":{"large":{"type":"string","value":"`+strings.Repeat("x", stateLimit)+`"}}}`)
	if out, err := w.run("state", "push", "-force", "large.tfstate"); err == nil || !strings.Contains(out, "HTTP error: 413") {
		t.Errorf("got %v: %s", err, out)
	}
	c.wantState(before)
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
	c := startStable(t)
	w := newTerraformer(t, c.follower(), "1h")
	w.program, _ = exec.LookPath("tofu")
	w.must("init", "-reconfigure")
	w.grow("a password")
	w.apply()
	text := noise(1, 32<<20-2000) // the rest of the state takes less
	w.write("encryption.tf", encryption)
	w.grow(text)
	w.apply()
	if got := w.must("output", "-raw", "large"); got != text {
		t.Errorf("the output has %d bytes: %.200s", len(got), got)
	}
	l := c.leader()
	state := c.mustSendLarge(l, "GET", "/tf/net", "")
	if stored := c.metric(l, "fencepost_data_bytes"); len(state) < 42<<20 || !strings.Contains(state, `"encrypted_data"`) || stored > len(state)*77/100 {
		t.Errorf("the state has %d bytes, and is stored in %d: %.200s", len(state), stored, state)
	}
	if !strings.Contains(c.mustSendLarge(l, "GET", "/tf/net?back=1", ""), "a password") {
		t.Error("the state from before is not plain")
	}
	c.mustSendLarge(l, "DELETE", "/tf/net?earlier=true", "")
	if status, _ := c.sendLarge(l, "GET", "/tf/net?back=1", ""); status != 404 {
		t.Errorf("the plain state after DELETE: got %d", status)
	}
}

// More states arrive at once than a node has room for. Meanwhile a holder renews, and the leader stays.
func TestP7_LargeStatesLetRenewalsThrough(t *testing.T) {
	if testing.Short() {
		t.Skip("replicates 100 MiB")
	}
	c := startStable(t)
	l, f, token := c.leader(), c.follower(), c.mustAcquire("job", time.Hour)
	term := c.get(l, "/v1/cluster").number("term")
	var uploads sync.WaitGroup
	state := `"` + noise(1, 32<<20) + `"`
	for i, n := range []*process{l, f, l, f} {
		path := fmt.Sprint("/tf/state", i)
		c.mustDo("LOCK", path, `{"ID":"A","Who":"w"}`)
		uploads.Go(func() {
			status, answer := 503, ""
			for try := 0; status == 503 && try < 10; try++ { // on a slow machine, the wait for room runs out
				status, answer = c.sendLarge(n, "POST", path+"?ID=A", state)
			}
			if status != 200 {
				t.Errorf("POST %s: %d %s", path, status, answer)
			} else if status, got := c.sendLarge(n, "GET", path, ""); got != state {
				t.Errorf("GET %s: %d with %d bytes: %.200s", path, status, len(got), got)
			}
		})
	}
	done := make(chan struct{})
	go func() {
		uploads.Wait()
		close(done)
	}()
	// A renewal passes between the parts of an upload if the same one is unfinished before and after it.
	unfinished := func() uint64 { return c.unfinishedUpload(l, "tf/state0") }
	between, slowest := 0, time.Duration(0)
	for running := true; running; {
		before, began := unfinished(), time.Now()
		if status, answer := c.sendLarge(l, "POST", "/v1/leases/job/renew", fmt.Sprintf(`{"token":%d}`, token)); status != 200 {
			t.Errorf("renew: %d %s", status, answer)
		}
		if slowest = max(slowest, time.Since(began)); before != 0 && unfinished() == before {
			between++
		}
		select {
		case <-done:
			running = false
		case <-time.After(10 * time.Millisecond):
		}
	}
	t.Logf("%d renewals between the parts of one upload; the slowest of all took %s", between, slowest)
	if now := c.get(l, "/v1/cluster").number("term"); between == 0 || now != term {
		t.Errorf("%d renewals came between parts, and the term went from %d to %d", between, term, now)
	}
	c.awaitStatus("", "FILLING UP: terraform-state on", `32 MiB of 43 MiB used by "tf/state`)
}
