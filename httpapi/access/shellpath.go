package access

import (
	"path/filepath"
	"strings"
)

// shellPath quotes a path for a command that an operator copies into a shell, in any directory.
func shellPath(path string) string {
	if absolute, err := filepath.Abs(path); err == nil {
		path = absolute
	}
	return "'" + strings.ReplaceAll(path, "'", `'\''`) + "'"
}
