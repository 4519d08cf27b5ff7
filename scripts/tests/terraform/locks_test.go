//go:build suite

package terraform

import (
	"fmt"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
	"fencepost/scripts/testkit/tfcli"
)

// wantState says that the state on record is what this apply has made.
func wantState(c *nodes.TestCluster, apply string) {
	c.T.Helper()
	id := tfcli.Created.FindStringSubmatch(apply)
	if state := string(c.Nodes[0].Do("GET", "/tf/net", "").Raw); len(id) == 0 || !strings.Contains(state, id[1]) {
		c.T.Errorf("this is not what %s has made: %s", apply, state)
	}
}

func TestTerraform(t *testing.T) {
	testtools.Terraform(t)
	c := testtools.StartNodes(t, 3)
	held := func() bool { return c.Leader().Do("GET", "/v1/leases/tf/net", "").Body["held"] == true }

	a, b := tfcli.New(t, c.Nodes[0].URL(), "1h"), tfcli.New(t, c.Nodes[1].URL(), "1h")
	wantState(c, a.Apply())
	if out := b.Must("plan"); !strings.Contains(out, "No changes") {
		t.Errorf("plan: %s", out)
	}

	t.Run("the second waits", func(t *testing.T) {
		first := a.PausedApply()
		if out, err := b.Run("plan"); err == nil || !strings.Contains(out, "already locked") || !strings.Contains(out, "holds it") {
			t.Errorf("plan while another one applies: %v: %s", err, out)
		}
		second, out := b.Command("apply", "-auto-approve", "-lock-timeout=10m", "-replace=terraform_data.it")
		if err := second.Start(); err != nil {
			t.Fatal(err)
		}
		if out, err := first.GoOn(); err != nil {
			t.Errorf("%v: %s", err, out)
		}
		if err := second.Wait(); err != nil {
			t.Errorf("%v: %s", err, out)
		}
		wantState(c, out.String())
	})
	t.Run("a killed apply", func(t *testing.T) {
		w := tfcli.New(t, c.Nodes[2].URL(), "3s")
		p := w.PausedApply()
		if err := syscall.Kill(-p.Cmd.Process.Pid, syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		wantState(c, b.Apply("-lock-timeout=10m"))
	})
	t.Run("a late state", func(t *testing.T) {
		w := tfcli.New(t, c.Nodes[2].URL(), "1s")
		late := w.PausedApply()
		poll.Eventually(t, "its lock has expired", func() bool { return !held() })
		now := b.Apply()
		if out, err := late.GoOn(); err == nil || !strings.Contains(out, "409") || !w.Has("errored.tfstate") {
			t.Errorf("it was not refused: %v: %s", err, out)
		}
		wantState(c, now)
		// It can still be saved, if that is what somebody wants.
		w.Must("state", "push", "-force", "errored.tfstate")
		wantState(c, late.Out.String())
	})
	t.Run("force-unlock", func(t *testing.T) {
		w := tfcli.New(t, c.Nodes[2].URL(), "1h")
		late := w.PausedApply()
		lock, _ := c.Leader().Do("GET", "/v1/leases/tf/net", "").Body["metadata"].(map[string]any)
		b.Must("force-unlock", "-force", fmt.Sprint(lock["lock"])) // Terraform doesn't send it, but OpenTofu does
		now := b.Apply()
		if out, err := late.GoOn(); err == nil || !strings.Contains(out, "409") {
			t.Errorf("it was not refused: %v: %s", err, out)
		}
		wantState(c, now)
	})
	b.Must("destroy", "-auto-approve")
	if left := a.Must("state", "list"); left != "" {
		t.Errorf("after destroy, there is still %s", left)
	}
}

// Each apply replaces what the one before it has made. If two of them had the lock, both would
// have replaced the same.
func TestP4_TerraformWhileLeadersAreKilled(t *testing.T) {
	testtools.Terraform(t)
	c := testtools.StartNodes(t, 3)
	var mu sync.Mutex // guards what follows
	replaced := map[string]string{}
	var all sync.WaitGroup
	tfcli.New(t, c.Nodes[0].URL(), "1h").Apply()
	for _, n := range c.Nodes {
		w := tfcli.New(t, n.URL(), "1h")
		all.Go(func() {
			for round := range 3 {
				out, err := w.Run("apply", "-auto-approve", "-lock-timeout=10m", "-replace=terraform_data.it")
				who, was := fmt.Sprintf("apply %d of %s", round, n.Name), regexp.MustCompile(`Destroying\.\.\. \[id=(\S+)\]`).FindStringSubmatch(out)
				mu.Lock()
				if err != nil || was == nil {
					t.Errorf("%s: %v: %s", who, err, out)
				} else if other, twice := replaced[was[1]]; twice {
					t.Errorf("%s and %s both replaced %s", other, who, was[1])
				} else {
					replaced[was[1]] = who
				}
				mu.Unlock()
			}
		})
	}
	done := make(chan struct{})
	go func() {
		all.Wait()
		close(done)
	}()
	kills, last := 0, uint64(0)
	for look := time.Tick(10 * time.Millisecond); ; {
		select {
		case <-done:
			t.Logf("%d leaders killed, %d applies", kills, len(replaced))
			return
		case <-look:
		}
		if token := c.Nodes[0].Do("GET", "/v1/leases/tf/net", "").Number("token"); token > last { // a lock is held
			last = token
			l := c.Leader()
			c.Kill(l)
			c.Launch(l)
			c.AwaitReady(l)
			kills++
		}
	}
}
