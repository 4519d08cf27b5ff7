package browser_test

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/tests/browser"
)

// unreadableRecords returns values that are no record of a job: the shared cases, and those that JSON can't express.
func unreadableRecords(t *testing.T) []string {
	t.Helper()
	var cases []struct {
		Record json.RawMessage
		Want   *struct{}
	}
	if err := json.Unmarshal([]byte(checkout.Read(t, "testdata/jobs/records.json")), &cases); err != nil {
		t.Fatal(err)
	}
	values := []string{"", "\xff\x00", failedRun[:40], failedRun + "x", "\ufeff" + failedRun, strings.Replace(failedRun, `"state"`, `"token":7.0,"state"`, 1)}
	for _, c := range cases {
		if c.Want == nil {
			values = append(values, string(c.Record))
		}
	}
	return values
}

func TestThePageWarnsOfTheDamagedRecordsThatTheCommandWarnsOf(t *testing.T) {
	t.Parallel()
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1})
	token := c.hold("db", "batch-1", "")
	c.API.Put("db/once", token, failedRun)
	p := openPage(b, c.Nodes[0], "#/jobs/db%2Fonce")
	says(p, ".list", `db\s.*failed`, `left out`)

	c.API.Put("db/once", token, "<b>")
	says(p, ".list", `db/once is left out: it is a damaged record.*No machine runs`, `failed`)
	says(p, ".detail", `db/once is left out`)
	for _, barrier := range p.Barriers() {
		t.Error(barrier)
	}
	keepPicture(t, p, "damaged.png")
	visit(p, "#/leases/db")
	says(p, ".detail", `Last runs.*db/once is left out`)
	visit(p, "#/jobs")
	c.API.Put("db/once", token, failedRun)
	says(p, ".list", `db\s+failed`, `left out`)

	// Both name at most ten keys.
	var count int
	for values := range slices.Chunk(unreadableRecords(t), 10) {
		group := fmt.Sprintf("db/once/%d-", 99-count) // sorts before the earlier groups
		for i, value := range values {
			c.API.Put(fmt.Sprint(group, i), token, value)
		}
		count += len(values)
		out, err := exec.Command(c.Program, "jobs", group, "--timeout", "1m", "--endpoints", c.Endpoints()).CombinedOutput()
		warned := regexp.MustCompile(`"(.*)" is left out`).FindAllSubmatch(out, -1)
		if err != nil || len(warned) != len(values) {
			t.Fatalf("the command warns of %d of %d keys (%v):\n%s", len(warned), len(values), err, out)
		}
		for _, key := range warned {
			says(p, ".list", string(key[1])+` is left out`)
		}
	}
	says(p, ".list", fmt.Sprintf(`and %d more`, count-10))
}
