//go:build suite

package compat

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// The tests of httpapi keep its OpenAPI document equal to what a node serves.
func TestNoRouteFieldOrCodeIsGone(t *testing.T) {
	t.Parallel()
	old := apiSurface(t, lastRelease)
	must(t, lost(t, lastRelease, old, apiSurface(t, current), "/v1/watch get query kind[] = lease"))
	t.Logf("compared %d routes, parameters, headers, fields and values", len(old))
}

type object = map[string]any

// An apiWalker flattens an OpenAPI document into names such as "/v1/txn post request application/json.ops[].op = put".
type apiWalker struct {
	document object
	names    surface
}

func apiSurface(t *testing.T, v *version) surface {
	text, err := os.ReadFile(filepath.Join(v.source, "httpapi", "openapi.json"))
	must(t, err)
	w := apiWalker{names: surface{}}
	must(t, json.Unmarshal(text, &w.document))
	for path, item := range w.resolve(w.document["paths"]) {
		item := w.resolve(item)
		for _, operations := range []object{item, w.resolve(item["x-additionalOperations"])} {
			for method, operation := range operations {
				if w.resolve(operation)["responses"] != nil {
					w.walk(path+" "+method, operation)
					w.walk(path+" "+method, object{"parameters": item["parameters"]})
				}
			}
		}
	}
	return w.names
}

// resolve follows references. It returns nil for anything but an object.
func (w apiWalker) resolve(value any) object {
	o, _ := value.(object)
	if ref, ok := o["$ref"].(string); ok {
		o = w.document
		for _, name := range strings.Split(ref, "/")[1:] {
			o = w.resolve(o[name])
		}
	}
	return o
}

func (w apiWalker) walk(at string, value any) {
	w.names[at] = true
	for keyword, child := range w.resolve(value) {
		list, _ := child.([]any)
		switch keyword {
		case "responses", "content", "headers":
			for name, part := range w.resolve(child) {
				w.walk(at+" "+name, part)
			}
		case "properties":
			for name, field := range w.resolve(child) {
				w.walk(at+"."+name, field)
			}
		case "parameters":
			for _, p := range list {
				w.walk(fmt.Sprint(at, " ", w.resolve(p)["in"], " ", w.resolve(p)["name"]), p)
			}
		case "oneOf", "anyOf", "allOf":
			for _, schema := range list {
				w.walk(at, schema)
			}
		case "enum":
			for _, v := range list {
				w.names[fmt.Sprint(at, " = ", v)] = true
			}
		case "const":
			w.names[fmt.Sprint(at, " = ", child)] = true
		case "type":
			w.names[fmt.Sprint(at, " is ", child)] = true
		case "requestBody":
			w.walk(at+" request", child)
		case "items":
			w.walk(at+"[]", child)
		case "schema":
			w.walk(at, child)
		}
	}
}
