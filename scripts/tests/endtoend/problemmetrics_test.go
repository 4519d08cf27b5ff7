package endtoend

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// A node returns with outdated permissions, and with a wrong address. The alerts' metrics follow.
func TestMetricsShowTheProblemsOfTheStatus(t *testing.T) {
	t.Parallel()
	c := nodes.Start(t, nodes.Config{Program: testtools.Program(t), TLS: true, Permissions: true, Flags: nodes.StableFlags()})
	returning := c.Follower()
	leader := c.Leader()
	await := func(sample string) {
		t.Helper()
		poll.Eventually(t, sample, func() bool {
			scrape, _ := leader.Get(t.Context(), "/metrics")
			return strings.Contains(string(scrape), "\nfencepost_"+sample+"\n")
		})
	}
	ownFile := filepath.Join(t.TempDir(), "auth.yaml")
	if out, err := exec.Command("cp", c.AuthFile, ownFile).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	problem := `member_problem{member="` + returning.Name + `"}`

	c.Kill(returning)
	await(problem + " 0") // the members have been asked
	await("permissions_differ 0")
	await("auth_token_expiring 0")
	if _, err := c.AddPrincipal("nightly", "--expires=24h"); err != nil {
		t.Fatal(err)
	}
	await("auth_token_expiring 1")
	returning.Flags = append(returning.Flags, "--auth-file", ownFile, "--advertise-raft", fmt.Sprint("127.0.0.1:", testtools.Ports(t, 1)[0]))
	c.Launch(returning)
	await("permissions_differ 1")
	await(problem + " 1")

	if out, err := exec.Command("cp", c.AuthFile, ownFile).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	await("permissions_differ 0")
}
