package main

import (
	"errors"
	"fmt"
	"go/ast"
	"go/constant"
	"go/types"
	"maps"
	"slices"
	"strings"
	"time"

	"fencepost/httpapi/internal/apidocs"

	"github.com/invopop/jsonschema"
)

const apiPackage = "fencepost/httpapi"

// A source holds what the generator reads from Go source files because it can't be imported: comments, and the
// unexported parts of package httpapi.
type source struct {
	calls     []call
	constants []apidocs.Constant // of package wire
	comments  map[string]string  // of the types and fields of package wire
	api       *types.Package     // package httpapi, type-checked
}

// A call is the description of one API operation (apidocs.Call), with the details from its row in
// httpapi/operations.go. A row is a literal of the struct httpapi.operation.
type call struct {
	apidocs.Call
	query      string // the names of its query parameters, with a space around each
	permission string // the name of the function or action in the row's field "need", which decides who may call it
}

// readSource reads the repository whose top is the working directory.
func readSource() (*source, error) {
	constants, err := apidocs.ReadConstants("httpapi/wire")
	if err != nil {
		return nil, err
	}
	comments, err := readComments()
	if err != nil {
		return nil, err
	}
	api, info, err := checkTypes(apiPackage)
	if err != nil {
		return nil, err
	}
	calls, err := joinCalls(api, info)
	if err != nil {
		return nil, err
	}
	return &source{calls: calls, constants: constants, comments: comments, api: api}, nil
}

// readComments returns the comments of package wire's types and fields, by qualified name, each on one line.
func readComments() (map[string]string, error) {
	var reader jsonschema.Reflector
	module := strings.TrimSuffix(apiPackage, "httpapi")
	if err := reader.AddGoComments(module, "httpapi/wire", jsonschema.WithFullComment()); err != nil {
		return nil, err
	}
	for key, comment := range reader.CommentMap {
		reader.CommentMap[key] = strings.ReplaceAll(comment, "\n", " ")
	}
	return reader.CommentMap, nil
}

// joinCalls adds to each description its row of the table of operations.
func joinCalls(api *types.Package, info *types.Info) ([]call, error) {
	rows := readRows(api, info)
	var calls []call
	for _, described := range apidocs.Calls() {
		route := described.Method + " " + described.Path
		row, ok := rows[route]
		if !ok {
			return nil, fmt.Errorf("%s is described, but httpapi/operations.go has no row for it", route)
		}
		delete(rows, route)
		calls = append(calls, call{Call: described, query: stringValue(info, row["query"]), permission: lastName(row["need"])})
	}
	if len(rows) > 0 {
		return nil, fmt.Errorf("%q need a description in httpapi/internal/apidocs", slices.Sorted(maps.Keys(rows)))
	}
	return calls, nil
}

// readRows returns the fields of each row of the table of operations, by "METHOD path".
func readRows(api *types.Package, info *types.Info) map[string]map[string]ast.Expr {
	rows := map[string]map[string]ast.Expr{}
	for expr, value := range info.Types {
		literal, ok := expr.(*ast.CompositeLit)
		if !ok || value.Type.String() != api.Path()+".operation" {
			continue
		}
		fields := map[string]ast.Expr{}
		for _, element := range literal.Elts {
			if pair, ok := element.(*ast.KeyValueExpr); ok {
				fields[lastName(pair.Key)] = pair.Value
			}
		}
		if method := stringValue(info, fields["method"]); method != "" {
			rows[method+" "+stringValue(info, fields["path"])] = fields
		}
	}
	return rows
}

// stringValue is the value of a constant expression, or "" for a field that a row leaves out.
func stringValue(info *types.Info, expr ast.Expr) string {
	if expr == nil {
		return ""
	}
	return constant.StringVal(info.Types[expr].Value)
}

// lastName returns the last identifier in expr: "admin" for admin, and "Read" for may(access.Read).
func lastName(expr ast.Expr) (name string) {
	if expr == nil {
		return ""
	}
	for node := range ast.Preorder(expr) {
		if ident, ok := node.(*ast.Ident); ok {
			name = ident.Name
		}
	}
	return name
}

func integerConstant(pkg *types.Package, name string) (int64, error) {
	if c, ok := pkg.Scope().Lookup(name).(*types.Const); ok {
		if n, exact := constant.Int64Val(constant.ToInt(c.Val())); exact {
			return n, nil
		}
	}
	return 0, fmt.Errorf("package %s has no integer constant %s", pkg.Name(), name)
}

// serverLimits are the constants of these names in package httpapi. They limit the size of a request's headers, and how
// slow a client may be: in sending headers or a body, between requests, and in reading a watch.
type serverLimits struct {
	maxHeaderLines, maxHeaderBytes, minBytesPerSecond      int64
	readHeaderBound, bodyPause, idleBound, watchWriteBound time.Duration
}

func (s *source) serverLimits() (serverLimits, error) {
	var errs []error
	number := func(name string) int64 {
		n, err := integerConstant(s.api, name)
		errs = append(errs, err)
		return n
	}
	limits := serverLimits{
		maxHeaderLines:    number("maxHeaderLines"),
		maxHeaderBytes:    number("maxHeaderBytes"),
		minBytesPerSecond: number("minBytesPerSecond"),
		readHeaderBound:   time.Duration(number("readHeaderBound")),
		bodyPause:         time.Duration(number("bodyPause")),
		idleBound:         time.Duration(number("idleBound")),
		watchWriteBound:   time.Duration(number("watchWriteBound")),
	}
	return limits, errors.Join(errs...)
}
