package main

import (
	"testing"
)

func TestSinceIsChecked(t *testing.T) {
	for _, args := range [][]string{
		{"history", "db", "--since", "12"}, {"history", "db", "--since", "2999-01-01"}, {"history", "db", "--since", ""}, {"history"},
		{"watch", "--since", "1h", "--from", "3"},
	} {
		if code, _, stderr := command(t, "", args...); code != exitUsage {
			t.Errorf("%v: exit code %d: %s", args, code, stderr)
		}
	}
}
