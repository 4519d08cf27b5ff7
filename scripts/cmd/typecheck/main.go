// Typecheck reports the type errors of packages on another system. It takes seconds where
// 'go build' and 'go vet' take minutes, because those compile every dependency for that system.
//
//	go run ./scripts/cmd/typecheck OS/ARCH [-test] PACKAGE...
package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "typecheck:", err)
		os.Exit(1)
	}
}

// A listed package is what 'go list' says of it.
type listed struct {
	ImportPath, Dir string
	GoFiles         []string
	ImportMap       map[string]string // for what the standard library vendors
	Standard        bool
}

func run(args []string) error {
	if len(args) < 2 {
		return errors.New("give OS/ARCH, and packages")
	}
	system, arch, _ := strings.Cut(args[0], "/")
	list := exec.Command("go", append([]string{"list", "-deps", "-json=ImportPath,Dir,GoFiles,ImportMap,Standard"}, args[1:]...)...)
	list.Env = append(os.Environ(), "CGO_ENABLED=0", "GOOS="+system, "GOARCH="+arch)
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil {
		return fmt.Errorf("go list: %w", err)
	}
	c := checker{files: token.NewFileSet(), sizes: types.SizesFor("gc", arch), checked: map[string]*types.Package{}}
	// Each package is listed after its dependencies.
	for decoder := json.NewDecoder(bytes.NewReader(out)); decoder.More(); {
		var p listed
		if err := decoder.Decode(&p); err != nil {
			return err
		}
		if strings.HasSuffix(p.ImportPath, ".test") { // the main package that Go generates for tests
			continue
		}
		if err := c.check(p); err != nil {
			return fmt.Errorf("on %s: %w", args[0], err)
		}
	}
	return nil
}

type checker struct {
	files   *token.FileSet
	sizes   types.Sizes
	checked map[string]*types.Package
}

func (c checker) check(p listed) error {
	var files []*ast.File
	for _, name := range p.GoFiles {
		file, err := parser.ParseFile(c.files, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		files = append(files, file)
	}
	config := types.Config{Importer: importer{c.checked, p.ImportMap}, Sizes: c.sizes, IgnoreFuncBodies: p.Standard}
	checked, err := config.Check(p.ImportPath, c.files, files, nil)
	c.checked[p.ImportPath] = checked
	return err
}

type importer struct {
	checked  map[string]*types.Package
	vendored map[string]string
}

func (i importer) Import(path string) (*types.Package, error) {
	if path == "unsafe" {
		return types.Unsafe, nil
	}
	return i.checked[cmp.Or(i.vendored[path], path)], nil
}
