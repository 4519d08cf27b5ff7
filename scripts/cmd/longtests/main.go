// Longtests prints the tests that -short skips or shrinks, for 'make test-long'.
//
//	go run ./scripts/cmd/longtests DIR...
//
// Each line is a package's directory and a pattern for 'go test -run'. A test is listed if it
// reaches testing.Short, directly or through other declarations of its package. Declarations
// are matched by name alone, so the list may have a test too many.
package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

func main() {
	for _, dir := range os.Args[1:] {
		pattern, err := longTests(dir)
		if err != nil {
			fmt.Fprintln(os.Stderr, "longtests:", err)
			os.Exit(1)
		}
		if pattern != "" {
			fmt.Println(dir, pattern)
		}
	}
}

// longTests returns the pattern for one package, or "" if -short changes nothing in it.
func longTests(dir string) (string, error) {
	users, err := readUsers(dir)
	if err != nil {
		return "", err
	}
	reached := []string{"Short"}
	for i := 0; i < len(reached); i++ {
		for _, name := range users[reached[i]] {
			if !slices.Contains(reached, name) {
				reached = append(reached, name)
			}
		}
	}
	if slices.Contains(reached, "TestMain") || slices.Contains(reached, "init") {
		return ".", nil // these can affect any test
	}
	isTest := regexp.MustCompile(`^(Test|Fuzz|Example)`).MatchString
	tests := slices.DeleteFunc(reached, func(name string) bool { return !isTest(name) })
	if len(tests) == 0 {
		return "", nil
	}
	slices.Sort(tests)
	return "^(" + strings.Join(tests, "|") + ")$", nil
}

// readUsers maps each identifier in a package's test files to the top-level declarations that use it.
func readUsers(dir string) (map[string][]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	users := map[string][]string{}
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		if filepath.Ext(path) != ".go" {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		if strings.HasSuffix(path, "_test.go") {
			addUsers(users, file)
		} else if used := identifiers(file); slices.Contains(used, "testing") && slices.Contains(used, "Short") {
			return nil, fmt.Errorf("%s uses testing.Short, which hides long tests of other packages: move the call to a _test.go file", path)
		}
	}
	return users, nil
}

func addUsers(users map[string][]string, file *ast.File) {
	ast.Inspect(file, func(n ast.Node) bool {
		var declared []string
		switch d := n.(type) {
		case *ast.FuncDecl:
			declared = []string{d.Name.Name}
			if d.Recv != nil && d.Name.IsExported() { // another package may call it through an interface
				declared = append(declared, identifiers(d.Recv.List[0].Type)...)
			}
		case *ast.TypeSpec:
			declared = []string{d.Name.Name}
		case *ast.ValueSpec:
			for _, name := range d.Names {
				declared = append(declared, name.Name)
			}
		default:
			return true
		}
		for _, used := range identifiers(n) {
			users[used] = append(users[used], declared...)
		}
		return false
	})
}

func identifiers(root ast.Node) (names []string) {
	for n := range ast.Preorder(root) {
		if id, ok := n.(*ast.Ident); ok {
			names = append(names, id.Name)
		}
	}
	return names
}
