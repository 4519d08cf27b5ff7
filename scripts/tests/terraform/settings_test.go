//go:build suite

package terraform

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
	"fencepost/scripts/testkit/tfcli"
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

func TestTerraformWithWrongSettingsLosesNoState(t *testing.T) {
	programs := terraformPrograms(t)
	t.Parallel()
	c := testtools.StartStable(t)
	for _, program := range programs {
		t.Run(program, func(t *testing.T) {
			n, path := c.Follower(), "/tf/"+program
			w := tfcli.NewOf(t, program, n.URL())
			w.Apply()
			w.Apply()
			states := func() string { return string(n.Do("GET", path, "").Raw) + string(n.Do("GET", path+"?back=1", "").Raw) }
			before := states()
			if strings.Count(before, `"lineage"`) != 2 {
				t.Fatalf("want two states: %s", before)
			}

			deleting := w.With("TF_HTTP_UNLOCK_METHOD=DELETE")
			deleting.Fails("code 405", "force-unlock", "-force", "any")
			deleting.Fails("code 405", "plan") // it locks, and can't unlock
			lock, _ := n.Do("GET", "/v1/leases"+path, "").Body["metadata"].(map[string]any)
			id := fmt.Sprint(lock["lock"])
			deleting.Fails("code 405", "force-unlock", "-force", id)
			w.With("TF_HTTP_UNLOCK_METHOD=POST").Fails("code 428", "force-unlock", "-force", id)
			w.Must("force-unlock", "-force", id)

			suffix := []string{"TF_HTTP_LOCK_ADDRESS=" + n.URL() + path + "/lock", "TF_HTTP_UNLOCK_ADDRESS=" + n.URL() + path + "/lock"}
			gitLab := deleting.With(suffix...).With("TF_HTTP_LOCK_METHOD=POST")
			apply := []string{"apply", "-auto-approve", "-replace=terraform_data.it"}
			gitLab.Fails("code 428", apply...)
			gitLab.Fails("code 405", "force-unlock", "-force", id)
			w.With(suffix...).Fails("HTTP error: 409", apply...)
			w.With("TF_HTTP_LOCK_METHOD=PUT").Fails("code 405", apply...)
			w.With("TF_HTTP_UPDATE_METHOD=PUT").Fails("HTTP error: 405", apply...)
			w.With("TF_HTTP_UPDATE_METHOD=GET").Fails("HTTP error: 405", apply...)
			w.Fails("workspaces not supported", "workspace", "delete", "-force", "default")

			if after := states(); after != before {
				t.Errorf("the states were\n%s\nand are\n%s", before, after)
			}
			if log, err := os.ReadFile(n.Log); err != nil || !strings.Contains(string(log), "TF_HTTP_UNLOCK_METHOD") {
				t.Errorf("the log does not name the setting: %v: %s", err, log)
			}
			if got := n.Do("DELETE", path+"?all=true", ""); got.Body["deleted"] != true {
				t.Errorf("a deletion: got %d %s", got.Status, got.Raw)
			}
		})
	}
}

func TestTerraformSavesItsStateAfterAnOutage(t *testing.T) {
	const outage = 45 * time.Second
	programs := terraformPrograms(t)
	t.Parallel()
	c := testtools.StartStable(t)
	survivor := c.Follower()
	var lost []*nodes.Node
	for _, n := range c.Nodes {
		if n != survivor {
			lost = append(lost, n)
		}
	}
	var applies []*tfcli.Paused
	for _, program := range programs {
		w := tfcli.NewOf(t, program, survivor.URL())
		w.Apply() // without a state, Terraform would download again before it uploads
		applies = append(applies, w.PausedApply())
	}
	// This lock is shorter than the outage. It stays, because the cluster clock stops without a majority.
	mustSendLarge(c, survivor, "LOCK", "/tf/short?ttl=40s", `{"ID":"short","Who":"test"}`)

	c.Kill(lost...)
	for _, p := range applies {
		p.Write("go", "")
	}
	poll.Eventually(t, "an upload has been refused", func() bool {
		return strings.Contains(string(survivor.Do("GET", "/metrics", "").Raw), `code="503",method="POST",route="/tf/{name}"`)
	})
	time.Sleep(outage) // the fault itself
	for _, n := range lost {
		c.Launch(n)
	}
	c.AwaitReady(c.Nodes...)
	if lease := mustSendLarge(c, survivor, "GET", "/v1/leases/tf/short", ""); !strings.Contains(lease, `"held":true`) {
		t.Errorf("the outage has ended a lock: %s", lease)
	}

	for _, p := range applies {
		out, err := p.GoOn()
		id := tfcli.Created.FindStringSubmatch(out)
		if err != nil || id == nil {
			t.Errorf("%s: %v: %s", p.Program, err, out)
			continue
		}
		if state := survivor.Do("GET", "/tf/"+p.Program, "").Raw; !strings.Contains(string(state), id[1]) {
			t.Errorf("%s has created %s, but the state is %s", p.Program, id[1], state)
		}
		holders, _ := survivor.Do("GET", "/v1/history/tf/"+p.Program, "").Body["holders"].([]any)
		if len(holders) != 2 || holders[1].(map[string]any)["state"] != "released" {
			t.Errorf("%s: want a second lock that has lasted until its unlock, got %v", p.Program, holders)
		}
	}
}
