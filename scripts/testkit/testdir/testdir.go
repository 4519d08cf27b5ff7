// Package testdir is for tests: it makes log entries, and tells whether a directory has changed.
package testdir

import (
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// Entry is a log entry with a command.
func Entry(t testing.TB, index, term uint64, c *fsmpb.Command) *raft.Log {
	t.Helper()
	b, err := fsm.Encode(c)
	if err != nil {
		t.Fatal(err)
	}
	return &raft.Log{Index: index, Term: term, Type: raft.LogCommand, Data: b}
}

// Advances are entries of one term that end waits and nothing else.
func Advances(t testing.TB, first, last, term uint64) (logs []*raft.Log) {
	t.Helper()
	for i := first; i <= last; i++ {
		logs = append(logs, Entry(t, i, term, &fsmpb.Command{Op: &fsmpb.Command_Advance{Advance: &fsmpb.Advance{}}}))
	}
	return logs
}

// Contents are all files of a directory, with checksums and times.
func Contents(t testing.TB, dir string) string {
	t.Helper()
	var b strings.Builder
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		var content []byte
		if !d.IsDir() {
			if content, err = os.ReadFile(path); err != nil {
				return err
			}
		}
		fmt.Fprintln(&b, path, info.Mode(), info.Size(), info.ModTime().UnixNano(), crc32.ChecksumIEEE(content))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return b.String()
}
