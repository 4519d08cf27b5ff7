package main

import (
	"os"
	"strings"
	"testing"
)

func TestMistakesAreFoundBeforeAnythingStarts(t *testing.T) {
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		args []string
		want string
	}{
		{[]string{"-smok"}, "-help lists the flags"},
		{[]string{"-program", "no/such/file"}, "-program: "},
		{[]string{"-baseline", "no/such/file"}, "-baseline: "},
		{[]string{"-baseline", "."}, "-baseline: . is a directory"},
		{nil, "-dir: "},
		{[]string{"-rows", "1 clinet"}, "\n  Go, 1 client: write\n"},
		{[]string{"-without", "ectd|tls"}, "\n  etcd\n"},
		{[]string{"-without", "^fencepost$"}, "-without matches no column"},
	} {
		args := append([]string{"-program", program, "-dir", "no/such/directory"}, tt.args...)
		if err := run(t.Context(), args); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%v: got %v, want %q", tt.args, err, tt.want)
		}
	}
}
