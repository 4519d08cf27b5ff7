package main

import (
	"strings"
	"testing"

	"fencepost/cmd/fencepost/internal/exit"
)

func TestLockSaysWhatReplacesALineFromFlock(t *testing.T) {
	for _, tt := range []struct {
		args []string
		want string
	}{
		{[]string{"-n", "job"}, "--wait 0s"},
		{[]string{"-xn", "job", "--", "true"}, "--wait 0s"},
		{[]string{"--nonblock", "job", "true"}, "--wait 0s"},
		{[]string{"-w", "5", "job", "true"}, "--wait 5s"},
		{[]string{"-w0.5", "job", "true"}, "--wait 5s"},
		{[]string{"-E", "0", "job", "true"}, "write --conflict-exit-code"},
		{[]string{"-x", "job", "true"}, "leave this flag out"},
		{[]string{"job", "-c", "a && b"}, "-- sh -c '...'"},
		{[]string{"job", "--command=a && b"}, "-- sh -c '...'"},
		{[]string{"job", "a && b"}, "-- sh -c 'a && b'"},
		// These are other mistakes.
		{[]string{"job", "true"}, "fencepost lock nightly -- ./backup.sh"},
		{[]string{"job", "grep", "-n", "word"}, "goes after --"},
		{[]string{"job", "-wait", "5s", "--", "true"}, "did you mean --wait with two dashes?"},
		{[]string{"job", "--wai", "5s", "--", "true"}, "did you mean --wait?"},
	} {
		code, _, stderr := command(t, "", append([]string{"lock"}, tt.args...)...)
		if code != exit.Usage || !strings.Contains(stderr, tt.want) {
			t.Errorf("%q: got %d and %q, want %d and %q", tt.args, code, stderr, exit.Usage, tt.want)
		}
	}
}
