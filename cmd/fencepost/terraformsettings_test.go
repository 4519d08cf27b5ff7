package main

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// terraformPrograms returns OpenTofu, and Terraform if that is installed, too. They differ in how they unlock.
func terraformPrograms(t *testing.T) []string {
	t.Helper()
	testtools.Need(t, "tofu")
	if _, err := exec.LookPath("terraform"); err != nil {
		return []string{"tofu"}
	}
	return []string{"terraform", "tofu"}
}

// newTerraformerOf runs a program with the default backoff on the state that has the program's name.
func newTerraformerOf(t *testing.T, program string, n *process) *terraformer {
	t.Helper()
	address := n.url + "/tf/" + program
	w := &terraformer{t: t, program: program, dir: t.TempDir(), env: append(os.Environ(),
		"TF_HTTP_ADDRESS="+address, "TF_HTTP_LOCK_ADDRESS="+address, "TF_HTTP_UNLOCK_ADDRESS="+address,
		"TF_HTTP_RETRY_MAX=10", "CHECKPOINT_DISABLE=1", "TF_IN_AUTOMATION=1", "TF_CLI_CONFIG_FILE="+os.DevNull,
	)}
	w.write("main.tf", terraformConfig)
	w.must("init")
	return w
}

// with returns a terraformer in the same directory that has more environment variables.
func (w *terraformer) with(env ...string) *terraformer {
	other := *w
	other.env = append(append([]string(nil), w.env...), env...)
	return &other
}

// fails runs a command, and checks its error message.
func (w *terraformer) fails(want string, args ...string) {
	w.t.Helper()
	if out, err := w.run(args...); err == nil || !strings.Contains(out, want) {
		w.t.Errorf("%s: got %v, want an error with %q: %s", args, err, want, out)
	}
}

func TestTerraformWithWrongSettingsLosesNoState(t *testing.T) {
	programs := terraformPrograms(t)
	t.Parallel()
	c := startStable(t)
	for _, program := range programs {
		t.Run(program, func(t *testing.T) {
			n, path := c.follower(), "/tf/"+program
			w := newTerraformerOf(t, program, n)
			w.apply()
			w.apply()
			states := func() string { return string(c.get(n, path).raw) + string(c.get(n, path+"?back=1").raw) }
			before := states()
			if strings.Count(before, `"lineage"`) != 2 {
				t.Fatalf("want two states: %s", before)
			}

			deleting := w.with("TF_HTTP_UNLOCK_METHOD=DELETE")
			deleting.fails("code 405", "force-unlock", "-force", "any")
			deleting.fails("code 405", "plan") // it locks, and can't unlock
			lock, _ := c.get(n, "/v1/leases"+path).body["metadata"].(map[string]any)
			id := fmt.Sprint(lock["lock"])
			deleting.fails("code 405", "force-unlock", "-force", id)
			w.with("TF_HTTP_UNLOCK_METHOD=POST").fails("code 428", "force-unlock", "-force", id)
			w.must("force-unlock", "-force", id)

			suffix := []string{"TF_HTTP_LOCK_ADDRESS=" + n.url + path + "/lock", "TF_HTTP_UNLOCK_ADDRESS=" + n.url + path + "/lock"}
			gitLab := deleting.with(suffix...).with("TF_HTTP_LOCK_METHOD=POST")
			apply := []string{"apply", "-auto-approve", "-replace=terraform_data.it"}
			gitLab.fails("code 428", apply...)
			gitLab.fails("code 405", "force-unlock", "-force", id)
			w.with(suffix...).fails("HTTP error: 409", apply...)
			w.with("TF_HTTP_LOCK_METHOD=PUT").fails("code 405", apply...)
			w.with("TF_HTTP_UPDATE_METHOD=PUT").fails("HTTP error: 405", apply...)
			w.with("TF_HTTP_UPDATE_METHOD=GET").fails("HTTP error: 405", apply...)
			w.fails("workspaces not supported", "workspace", "delete", "-force", "default")

			if after := states(); after != before {
				t.Errorf("the states were\n%s\nand are\n%s", before, after)
			}
			if log, err := os.ReadFile(n.Log); err != nil || !strings.Contains(string(log), "TF_HTTP_UNLOCK_METHOD") {
				t.Errorf("the log does not name the setting: %v: %s", err, log)
			}
			if got := c.do(n, "DELETE", path, ""); got.body["deleted"] != true {
				t.Errorf("a plain DELETE: got %d %s", got.status, got.raw)
			}
		})
	}
}

func TestTerraformSavesItsStateAfterAnOutage(t *testing.T) {
	const outage = 45 * time.Second
	programs := terraformPrograms(t)
	t.Parallel()
	c := startStable(t)
	survivor := c.follower()
	var lost []*process
	for _, n := range c.nodes {
		if n != survivor {
			lost = append(lost, n)
		}
	}
	var applies []*paused
	for _, program := range programs {
		w := newTerraformerOf(t, program, survivor)
		w.apply() // without a state, Terraform would download again before it uploads
		applies = append(applies, w.pausedApply())
	}
	// This lock is shorter than the outage. It stays, because the cluster clock stops without a majority.
	c.mustSendLarge(survivor, "LOCK", "/tf/short?ttl=40s", `{"ID":"short","Who":"test"}`)

	c.kill(lost...)
	for _, p := range applies {
		p.write("go", "")
	}
	poll.Eventually(t, "an upload has been refused", func() bool {
		return strings.Contains(string(c.get(survivor, "/metrics").raw), `code="503",method="POST",route="/tf/{name}"`)
	})
	time.Sleep(outage) // the fault itself
	for _, n := range lost {
		c.start(n)
	}
	c.awaitReady(c.nodes...)
	if lease := c.mustSendLarge(survivor, "GET", "/v1/leases/tf/short", ""); !strings.Contains(lease, `"held":true`) {
		t.Errorf("the outage has ended a lock: %s", lease)
	}

	for _, p := range applies {
		out, err := p.goOn()
		id := created.FindStringSubmatch(out)
		if err != nil || id == nil {
			t.Errorf("%s: %v: %s", p.program, err, out)
			continue
		}
		if state := c.get(survivor, "/tf/"+p.program).raw; !strings.Contains(string(state), id[1]) {
			t.Errorf("%s has created %s, but the state is %s", p.program, id[1], state)
		}
		holders, _ := c.get(survivor, "/v1/history/tf/"+p.program).body["holders"].([]any)
		if len(holders) != 2 || holders[1].(map[string]any)["state"] != "released" {
			t.Errorf("%s: want a second lock that has lasted until its unlock, got %v", p.program, holders)
		}
	}
}
