//go:build gendocs

package main

import (
	"fmt"
	"os"

	"fencepost/cmd/fencepost/internal/reference"
)

// With the build tag gendocs, this replaces the program's main, and writes docs/reference/commands.md, the reference
// page of the subcommands. No other program can do that, because Go can't import the subcommands from a package main.
// 'make docs' runs it in the top directory of the repository.
func main() {
	root := newRootCommand(&environment{timeout: defaultTimeout})
	if err := os.WriteFile(reference.Path, []byte(reference.Page(root)), 0o644); err != nil {
		fmt.Fprintln(os.Stderr, "gendocs:", err)
		os.Exit(1)
	}
}
