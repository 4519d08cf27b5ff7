package apidocs

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"strconv"
	"strings"
)

// A Constant is a string constant of package wire, with its trailing comment.
type Constant struct{ Name, Value, Comment string }

// ReadConstants reads the string constants from the sources of package wire, which are in dir. The API's documents list
// them with their trailing comments, for example as error codes. A constant with a comment above it is left out: that
// is how package wire keeps a constant out of those lists.
func ReadConstants(dir string) ([]Constant, error) {
	paths, err := filepath.Glob(filepath.Join(dir, "*.go"))
	if err != nil {
		return nil, err
	}
	var constants []Constant
	for _, path := range paths {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments)
		if err != nil {
			return nil, err
		}
		for node := range ast.Preorder(file) {
			spec, ok := node.(*ast.ValueSpec)
			if !ok || len(spec.Values) != 1 || spec.Doc != nil {
				continue
			}
			literal, ok := spec.Values[0].(*ast.BasicLit)
			if !ok || literal.Kind != token.STRING {
				continue
			}
			value, err := strconv.Unquote(literal.Value)
			if err != nil {
				return nil, err
			}
			constants = append(constants, Constant{Name: spec.Names[0].Name, Value: value, Comment: strings.TrimSpace(spec.Comment.Text())})
		}
	}
	return constants, nil
}
