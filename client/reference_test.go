package client_test

import (
	"bytes"
	"go/ast"
	"go/doc"
	"go/parser"
	"go/token"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// declarations has the exported declarations of a package, as go doc shows them.
type declarations struct {
	*doc.Package
	types map[string]*doc.Type
}

func readPackage(t *testing.T, dir string) declarations {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(dir, "*.go"))
	if err != nil {
		t.Fatal(err)
	}
	positions := token.NewFileSet()
	var files []*ast.File
	for _, path := range paths {
		file, err := parser.ParseFile(positions, path, nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, file)
	}
	p, err := doc.NewFromFiles(positions, files, dir)
	if err != nil {
		t.Fatal(err)
	}
	d := declarations{p, map[string]*doc.Type{}}
	for _, typ := range p.Types {
		d.types[typ.Name] = typ
	}
	return d
}

// constants returns the names of all constants.
func (d declarations) constants() (names []string) {
	groups := slices.Clone(d.Consts)
	for _, typ := range d.Types {
		groups = append(groups, typ.Consts...)
	}
	for _, group := range groups {
		names = append(names, group.Names...)
	}
	return names
}

func fieldsOf(typ *doc.Type) []*ast.Field {
	if s, ok := typ.Decl.Specs[0].(*ast.TypeSpec).Type.(*ast.StructType); ok {
		return s.Fields.List
	}
	return nil
}

func goDoc(t *testing.T) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "go", "doc", "-all", ".").Output()
	if err != nil || !bytes.Contains(out, []byte("func (c *Client) Acquire(")) {
		t.Fatalf("go doc: %v", err)
	}
	return string(out)
}

// Each type of wire that the API reaches has an alias, whose comment lists the fields. Each value of such a field has a constant.
func TestTheReferenceNeedsNoSecondImport(t *testing.T) {
	client, wire := readPackage(t, "."), readPackage(t, "../httpapi/wire")
	reference := goDoc(t)

	aliases := map[string]*doc.Type{} // by the name in wire
	var reached []string
	for _, m := range regexp.MustCompile(`(?m)^type (\w+) = wire\.(\w+)$`).FindAllStringSubmatch(reference, -1) {
		aliases[m[2]] = client.types[m[1]]
		reached = append(reached, m[2])
	}
	// A struct may embed a type by its name in wire, since that name is the field's.
	allowed := regexp.MustCompile(`^(type \w+ =|\t\w+ +(?:Guard +)?=|\t) ?wire\.(\w+)`)
	otherPackage := regexp.MustCompile(`\b(wire|background|call|clock|credentials|endpoints|events|idempotency|retry|stream|transport)\.[A-Z]`)
	for line := range strings.Lines(reference) {
		m := allowed.FindStringSubmatch(line)
		if m == nil && otherPackage.MatchString(line) {
			t.Errorf("the reference names another package: %s", line)
		}
		if m != nil && wire.types[m[2]] != nil {
			reached = append(reached, m[2])
		}
	}

	prefixes := []string{"Code", "Watch"} // of the constants that are needed
	for _, name := range reached {
		alias := aliases[name]
		if alias == nil {
			t.Errorf("wire.%s has no alias", name)
			continue
		}
		for _, field := range fieldsOf(wire.types[name]) {
			if !regexp.MustCompile(`\b` + field.Names[0].Name + `\b`).MatchString(alias.Doc) {
				t.Errorf("the comment of %s lacks the field %s", alias.Name, field.Names[0])
			}
			ast.Inspect(field.Type, func(n ast.Node) bool {
				if id, ok := n.(*ast.Ident); ok && wire.types[id.Name] != nil && aliases[id.Name] == nil {
					t.Errorf("wire.%s, in the field %s of %s, has no alias", id.Name, field.Names[0], alias.Name)
				}
				return true
			})
			if enum := reflect.StructTag(strings.Trim(field.Tag.Value, "`")).Get("enum"); enum != "" {
				prefixes = append(prefixes, enum)
			}
		}
	}

	for _, name := range wire.constants() {
		needed := slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
		found := regexp.MustCompile(`= wire\.` + name + `\b`).MatchString(reference)
		if needed && !found && name != "EventCompacted" { // a watch yields that one as ErrCompacted
			t.Errorf("wire.%s has no constant", name)
		}
	}
}

func TestTheReferenceCitesNoPromiseOrRule(t *testing.T) {
	for _, number := range regexp.MustCompile(`\b[PC]\d{1,2}\b`).FindAllString(goDoc(t), -1) {
		t.Errorf("go doc mentions %s: say it in words", number)
	}
}
