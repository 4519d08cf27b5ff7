package main

import (
	"strings"
	"testing"
)

func TestNoValueStandsForAMissingFlag(t *testing.T) {
	t.Parallel()
	n := newFakeNode(t, nil)
	for _, line := range []string{
		"kv put k v --token 5 --lease", "kv put k v --token 5 --idempotency-key", "kv put k v --token 5 --file",
		"kv move k --open --token 5 --from", "kv move k --open --token 5 --to", "acquire l --holder",
		"watch --kind", "cluster transfer", "guard sql --dialect postgres --protect",
	} {
		code, _, stderr := command(t, "", append(strings.Fields(line), "", "--endpoints", n.URL)...)
		if code != exitUsage || !strings.Contains(stderr, "is empty") {
			t.Errorf("%s '': exit %d, want %d: %s", line, code, exitUsage, stderr)
		}
	}
	command(t, "", "watch", "--from", "0", "--prefix", "", "--auth-token", "", "--endpoints", n.URL)
	if r, _ := n.last(t); r.Header.Get("Last-Event-ID") != "0" {
		t.Errorf("watch --from 0 does not start at the first event: %v", r.Header)
	}
	if code, _, stderr := command(t, "", "debug", "log", "--data-dir", t.TempDir(), "--to", "0"); code != exitUsage {
		t.Errorf("debug log --to 0: exit %d, want %d: %s", code, exitUsage, stderr)
	}
}
