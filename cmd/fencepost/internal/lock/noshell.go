//go:build unix

package lock

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"fencepost/cmd/fencepost/internal/display"
)

// withShellHint adds advice to the error of a failed lookup, if the program's name is meant for a shell.
func withShellHint(err error, argv []string) error {
	if !isShellLine(argv[0]) {
		return err
	}
	line := argv[0]
	for _, arg := range argv[1:] {
		line += " " + display.Quoted(arg)
	}
	return fmt.Errorf("%w. lock runs no shell: give the program and its arguments as separate words, or write -- sh -c %s", err, display.Quoted(line))
}

// isShellLine tells a command line, such as "echo hi", from a path that has a space, such as "/opt/My App/run".
func isShellLine(name string) bool {
	end := strings.IndexAny(name, " \t\n|&;<>$`")
	if end < 0 || exists(name) {
		return false
	}
	first := name[:end]
	if strings.Contains(first, "/") {
		_, err := exec.LookPath(first)
		return err == nil
	}
	// The first word need not be a program: it can be a builtin, or set a variable.
	return !strings.Contains(name, "/") || !exists(filepath.Dir(name))
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
