package testtools

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Go caches a test's result until a file of its module changes that the test process has opened.
// It can't see what child processes read, so these functions open those files, too. They work only
// while tests run. Opening a directory covers the names, sizes and times of its entries.

// DependOn makes a cached result of this package's tests depend on these files and directory trees.
func DependOn(t testing.TB, paths ...string) {
	t.Helper()
	for _, path := range paths {
		err := filepath.WalkDir(path, func(_ string, _ fs.DirEntry, err error) error { return err })
		if err != nil {
			t.Fatal(err)
		}
	}
}

// inputsTemplate has 'go list' print what a package of the main module is built from.
const inputsTemplate = `{{if and .Module .Module.Main}}{{.Module.GoMod}}
{{.Dir}}
{{range .EmbedFiles}}{{$.Dir}}/{{.}}
{{end}}{{end}}`

// dependOnSources does the same for the sources of a program in the module at root.
func dependOnSources(root, program string) error {
	list := exec.Command("go", "list", "-e", "-deps", "-f", inputsTemplate, program)
	list.Dir = root
	out, err := list.Output()
	if err != nil {
		return fmt.Errorf("listing the sources of %s: %w", program, err)
	}
	for line := range strings.Lines(string(out)) {
		file, err := os.Open(strings.TrimSuffix(line, "\n"))
		if err != nil {
			return err
		}
		file.Close()
	}
	return nil
}
