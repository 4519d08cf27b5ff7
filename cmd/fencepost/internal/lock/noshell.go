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

// withShellHint adds advice to the error of a program that was not found, if its name looks like a shell command
// line. lock runs no shell, so a command such as "echo hi" in one argument fails.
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

// isShellLine reports whether name is a command line, such as "echo hi", rather than a path with a space, such as
// "/opt/My App/run".
func isShellLine(name string) bool {
	// The first word ends at white space or at a shell's special character. A name without any, or the name of an
	// existing file, is no command line.
	end := strings.IndexAny(name, " \t\n|&;<>$`")
	if end < 0 || exists(name) {
		return false
	}
	first := name[:end]
	// If the first word is a path, name is a command line only if that path is a program, as in "/bin/echo hi".
	if strings.Contains(first, "/") {
		_, err := exec.LookPath(first)
		return err == nil
	}
	// The first word may be a shell builtin or set a variable, so don't look it up. name is a command line if it has no
	// slash, or if the part before its last slash does not exist. So "cat /tmp/x" is one, but "My App/run" is not if
	// there is a directory "My App".
	return !strings.Contains(name, "/") || !exists(filepath.Dir(name))
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
