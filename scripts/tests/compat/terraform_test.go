//go:build suite

package compat

import (
	"encoding/base64"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
)

// One name gets states from the release, from both versions in turn if the release is recent, and from the
// current version alone.
func TestTerraformStatesThroughAnUpgrade(t *testing.T) {
	forEach(t, releases, func(t *testing.T, v *version) {
		c := startCluster(t, v)
		n1, n2, n3 := c.Nodes[0], c.Nodes[1], c.Nodes[2]
		var states []string // the newest first
		check := func() {
			t.Helper()
			for back, want := range states[:min(len(states), 10)] {
				if got := c.terraform(n3, "GET", fmt.Sprint("?back=", back), "", 200); got != want {
					t.Fatalf("after %d runs, back=%d has %d bytes, want %d: %.30q", len(states), back, len(got), len(want), got)
				}
			}
		}
		run := func(at *nodes.Node, size int) {
			t.Helper()
			lock, state := fmt.Sprintf(`{"ID":"run%d","Who":"w"}`, len(states)), randomText(byte(len(states)), size)
			c.terraform(at, "LOCK", "", lock, 200)
			c.terraform(at, "POST", fmt.Sprint("?ID=run", len(states)), "at work", 200)
			c.terraform(at, "POST", fmt.Sprint("?ID=run", len(states)), state, 200)
			c.terraform(at, "UNLOCK", "", lock, 200)
			states = slices.Insert(states, 0, state)
			check()
		}
		for _, size := range []int{100, 512 << 10, 4 << 20, 700_000, 100, 100} { // which use all eleven slots
			run(n1, size)
		}

		// A script uses one ID for all its locks.
		script := func(n int) string {
			return fmt.Sprintf(`{"ID":"script","Who":"w","Created":"2026-01-02T03:04:0%dZ"}`, n)
		}
		c.terraform(n1, "LOCK", "", script(0), 200)

		c.upgradeAtLeast(n1)
		c.transfer(n1)
		c.terraform(n1, "UNLOCK", "", script(0), 200)
		c.terraform(n1, "LOCK", "", script(1), 200)
		c.terraform(n1, "UNLOCK", "", script(1), 200)
		c.terraform(n1, "POST", "?ID=run5", states[0], 200) // a repetition of what the release has saved
		run(n2, 1<<20)
		c.terraform(n1, "LOCK", "", `{"ID":"across","Who":"w"}`, 200)
		c.terraform(n1, "POST", "?ID=across", "small", 200)
		states = slices.Insert(states, 0, "small")
		c.transfer(n2) // a recent release reads what the current version wrote, and knows its lock
		check()
		c.terraform(n1, "POST", "?ID=across", "small", 200)
		c.terraform(n1, "UNLOCK", "", `{"ID":"across"}`, 200)
		c.terraform(n1, "DELETE", "", "", 405)
		run(n1, 600_000)
		c.terraform(n1, "LOCK", "", script(2), 200)
		c.terraform(n1, "UNLOCK", "", script(2), 200)

		c.upgrade(n2, n3)
		check()
		c.terraform(n2, "LOCK", "", script(0), 423)
		c.terraform(n2, "LOCK", "", script(1), 423)
		c.terraform(n2, "LOCK", "", script(3), 200)
		c.terraform(n2, "UNLOCK", "", script(3), 200)
		for _, size := range []int{100, 6 << 20, 300_000} {
			run(n2, size)
		}
		c.terraform(n3, "DELETE", "?all=true", "", 200)
		if left := c.cli(current, "kv", "list", "tf/"); strings.Contains(left, "tf/net") {
			t.Errorf("after DELETE: %s", left)
		}
	})
}

func randomText(seed byte, size int) string {
	b := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(b)
	return base64.StdEncoding.EncodeToString(b)[:size]
}

// terraform sends a request about the state "net", and retries as Terraform does.
func (c *cluster) terraform(n *nodes.Node, method, query, body string, want int) (answer string) {
	c.t.Helper()
	poll.Succeeds(c.t, func() error {
		r, err := http.NewRequestWithContext(c.t.Context(), method, n.URL()+"/tf/net"+query, strings.NewReader(body))
		must(c.t, err)
		r.SetBasicAuth("terraform", c.Token)
		resp, err := (&http.Client{Timeout: patience}).Do(r)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		raw, err := io.ReadAll(resp.Body)
		if answer = string(raw); resp.StatusCode != want {
			err = fmt.Errorf("%s %s at %s: %s: %.300s", method, query, n.Name, resp.Status, raw)
			if resp.StatusCode < http.StatusServiceUnavailable {
				c.t.Fatal(err)
			}
		}
		return err
	})
	return answer
}
