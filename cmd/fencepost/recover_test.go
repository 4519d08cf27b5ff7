package main

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testtools"
)

// Whoever does not say yes has changed nothing, and the directory stays one's own.
func TestRecoverAsks(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	n := c.Nodes[0]
	token := c.API.Acquire("db", time.Hour)
	if out, code := runWith(t, "", "recover", "--data-dir", n.Dir, "--yes"); code != exitRefused || !strings.Contains(out, "in use") {
		t.Errorf("beside its node: exit %d\n%s", code, out)
	}
	c.Kill(n)
	for _, answer := range []string{"", "y\n", "no\nyes\n"} {
		if out, code := runWith(t, answer, "recover", "--data-dir", n.Dir); code != exitRefused || !strings.Contains(out, "nothing was changed") {
			t.Errorf("answer %q: exit %d\n%s", answer, code, out)
		}
	}
	for _, args := range [][]string{{"recover"}, {"recover", "--data-dir", n.Dir, "-o", "json"}} {
		if out, code := runWith(t, "", args...); code != exitUsage {
			t.Errorf("%q: exit %d\n%s", args, code, out)
		}
	}
	if out, code := runWith(t, "", "recover", "--data-dir", t.TempDir(), "--yes"); code != exitRefused || !strings.Contains(out, "no data directory") {
		t.Errorf("an empty directory: exit %d\n%s", code, out)
	}
	c.Launch(n)
	c.AwaitReady(n)
	nodes.Expect(t, "write", c.API.Put("k", token, "still mine"), 200, "", "")
}

func runWith(t *testing.T, stdin string, args ...string) (output string, code int) {
	t.Helper()
	var out bytes.Buffer
	code = run(t.Context(), args, strings.NewReader(stdin), &out, &out)
	return out.String(), code
}
