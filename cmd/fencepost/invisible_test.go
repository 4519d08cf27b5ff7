//go:build unix

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func appendToFile(t *testing.T, path, text string) {
	t.Helper()
	old, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, append(old, text...), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestEachCommandThatReadsPermissionsWarnsOfAHiddenLineEnd(t *testing.T) {
	t.Parallel()
	for _, line := range []string{"list", "can x admin", "add y", "grant x --read a", "rotate x", "rotate-secret", "remove x"} {
		path := filepath.Join(t.TempDir(), "auth.yaml")
		exitsWith(t, exitDone, "", "auth", "add", "x", "--auth-file", path)
		appendToFile(t, path, "    # never\u2028    admin: true\n")

		code, _, errs := command(t, "", append(strings.Fields("auth "+line), "--auth-file", path)...)

		if code != exitDone || strings.Count(errs, "U+2028") != 1 {
			t.Errorf("auth %s: exit %d, want %d and one warning: %s", line, code, exitDone, errs)
		}
	}
}

func TestInitWarnsOfInvisibleCharactersInItsFiles(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "cluster")
	exitsWith(t, exitDone, "", "init", "--dir", dir, "n1=127.0.0.1")
	files := []string{"cluster.yaml", "auth.yaml", "nodes/n1/fencepost.yaml", "nodes/n1/backup.yaml", "admin/fencepost.yaml"}
	for _, file := range files {
		appendToFile(t, filepath.Join(dir, file), "# a\u2028\n")
	}

	code, _, errs := command(t, "", "init", "--dir", dir)

	for _, file := range files {
		if code != exitDone || strings.Count(errs, filepath.Join(dir, file)+": line ") != 1 {
			t.Errorf("exit %d, want %d and one warning about %s: %s", code, exitDone, file, errs)
		}
	}
}
