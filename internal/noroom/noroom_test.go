package noroom

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"syscall"
	"testing"
)

func TestOnlyADiskThatLacksBytesIsCalledFull(t *testing.T) {
	for _, tt := range []struct {
		op    string
		errno syscall.Errno
		want  string
		hints int
	}{
		{"write", syscall.ENOSPC, "is full", 0},
		{"sync", syscall.ENOSPC, "is full", 0},
		{"open", syscall.ENOSPC, "no inodes", 1},
		{"mkdir", syscall.ENOSPC, "no inodes", 1},
		{"write", syscall.EDQUOT, "quota", 0},
		{"open", syscall.EDQUOT, "quota", 0},
	} {
		err := fmt.Errorf("wrapped: %w", &fs.PathError{Op: tt.op, Path: "file", Err: tt.errno})
		if got, _ := Describe(err); !strings.Contains(got, tt.want) {
			t.Errorf("%v: the disk %s, want %q", err, got, tt.want)
		}
		if got := Explain(Explain(err)); strings.Count(got.Error(), "inodes") != tt.hints || !errors.Is(got, tt.errno) {
			t.Errorf("%v is explained as: %v", err, got)
		}
	}
	for _, err := range []error{nil, &fs.PathError{Op: "open", Path: "file", Err: syscall.EROFS}} {
		if got := Explain(err); got != err {
			t.Errorf("%v is explained as: %v", err, got)
		}
	}
}
