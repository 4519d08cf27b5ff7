package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
)

// A listedPackage is what 'go list' says of a package.
type listedPackage struct {
	ImportPath string
	Dir        string
	GoFiles    []string
	Export     string // the file with its compiled types
}

// checkTypes parses and type-checks a package, which gives the values of its constant expressions.
func checkTypes(path string) (*types.Package, *types.Info, error) {
	packages, err := listWithImports(path)
	if err != nil {
		return nil, nil, err
	}
	positions := token.NewFileSet()
	var files []*ast.File
	for _, name := range packages[path].GoFiles {
		file, err := parser.ParseFile(positions, filepath.Join(packages[path].Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, nil, err
		}
		files = append(files, file)
	}
	// The imported packages are not parsed: their types come from the files that 'go list' has compiled.
	open := func(imported string) (io.ReadCloser, error) { return os.Open(packages[imported].Export) }
	config := types.Config{Importer: importer.ForCompiler(positions, "gc", open)}
	info := &types.Info{Types: map[ast.Expr]types.TypeAndValue{}}
	checked, err := config.Check(path, positions, files, info)
	return checked, info, err
}

// listWithImports compiles a package and all that it imports, and returns them by import path.
func listWithImports(path string) (map[string]listedPackage, error) {
	cmd := exec.Command("go", "list", "-deps", "-export", "-json=ImportPath,Dir,GoFiles,Export", path)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("listing %s: %w", path, err)
	}
	packages := map[string]listedPackage{}
	for d := json.NewDecoder(bytes.NewReader(out)); d.More(); {
		var p listedPackage
		if err := d.Decode(&p); err != nil {
			return nil, err
		}
		packages[p.ImportPath] = p
	}
	return packages, nil
}
