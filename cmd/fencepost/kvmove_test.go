package main

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/testtools"
)

// P16: from the shell, a key is refused to another lease, shown with its owner, moved,
// and opened.
func TestP16_MoveAKey(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	payroll, mailer := c.API.Acquire("payroll", time.Hour), c.API.Acquire("mailer", time.Hour)
	fencepost := func(want int, words string, args ...string) {
		t.Helper()
		code, stdout, stderr := command(t, "", append(args, "--endpoints", c.Nodes[0].URL())...)
		if all := stdout + stderr; code != want || !strings.Contains(all, words) {
			t.Fatalf("fencepost %s: exit %d, want %d with %q in: %s", strings.Join(args, " "), code, want, words, all)
		}
	}
	token := func(n uint64) string { return strconv.FormatUint(n, 10) }
	fencepost(exitDone, "salary", "kv", "put", "salary", "100", "--token", token(payroll))
	fencepost(exitRefused, "the key belongs to lease payroll", "kv", "put", "salary", "0", "--token", token(mailer))
	fencepost(exitDone, "payroll", "kv", "list")
	fencepost(exitUsage, "--to-token is missing", "kv", "move", "salary", "--to", "mailer", "--token", token(payroll))
	fencepost(exitDone, "mailer", "kv", "move", "salary", "--to", "mailer", "--token", token(payroll), "--to-token", token(mailer))
	fencepost(exitRefused, "the key belongs to lease mailer", "kv", "put", "salary", "0", "--token", token(payroll))
	fencepost(exitDone, "(open)", "kv", "move", "salary", "--open", "--token", token(mailer))
	fencepost(exitDone, "(open)", "kv", "move", "salary", "--open", "--token", token(mailer)) // once more
	fencepost(exitRefused, "is stale", "kv", "move", "salary", "--to", "payroll", "--to-token", token(payroll), "--force")
	fencepost(exitRefused, "does not exist", "kv", "move", "nothing", "--to", "mailer", "--to-token", token(mailer), "--force")
}
