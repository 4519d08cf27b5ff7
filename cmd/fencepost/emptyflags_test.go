package main

import (
	"strings"
	"testing"
)

// These command lines work in 0.1.0, so they get a warning and no error.
func TestAValueThatCountsAsLeftOutGetsAWarning(t *testing.T) {
	t.Parallel()
	n := newFakeNode(t, nil)
	for _, line := range []string{
		"kv put k v --token 5 --lease", "kv put k v --token 5 --idempotency-key", "kv put k v --token 5 --file",
		"kv move k --open --token 5 --from", "kv move k --open --token 5 --to", "acquire l --holder",
		"watch --kind", "cluster transfer",
	} {
		code, _, stderr := command(t, "", append(strings.Fields(line), "", "--endpoints", n.URL)...)
		if code == exitUsage || !strings.Contains(stderr, "is empty") {
			t.Errorf("%s '': exit %d: %s", line, code, stderr)
		}
	}
	for _, args := range [][]string{{"watch", "--from", "0", "--endpoints", n.URL}, {"debug", "log", "--data-dir", t.TempDir(), "--to", "0"}} {
		if _, _, stderr := command(t, "", args...); !strings.Contains(stderr, "0 counts as left out") {
			t.Errorf("%v: %s", args, stderr)
		}
	}
}
