package main

import (
	"encoding/json"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/invopop/jsonschema"

	"fencepost/httpapi/wire"
)

// A description is the state of generating one file. It collects the schemas and responses that the file refers to.
type description struct {
	*source   // the API's calls, and the constants and comments of package wire
	reflector jsonschema.Reflector
	schemas   object  // by name; an object is a map that becomes a JSON object
	responses object  // the error responses, by name
	errs      []error // what makes the document incomplete
}

func newDescription(src *source) *description {
	return &description{
		source:    src,
		reflector: jsonschema.Reflector{Anonymous: true, Mapper: wholeNumbers, CommentMap: src.comments},
		schemas:   object{},
		responses: object{},
	}
}

// wholeNumbers returns the schema for uint64, and nil for other types. Its maximum is below 2^53, so that every JSON
// parser reads the numbers exactly.
func wholeNumbers(t reflect.Type) *jsonschema.Schema {
	if t.Kind() != reflect.Uint64 {
		return nil
	}
	return &jsonschema.Schema{Type: "integer", Format: "int64", Minimum: "0", Maximum: json.Number(strconv.Itoa(wire.MaxNumber))}
}

// problemOf returns the schema of wire.Problem, the body of an error answer, for one error code. The struct tag "codes"
// says which codes have a field. For example, with codes:"a b?" the field is required for the code a, optional for b,
// and absent for all others. A field without that tag belongs to all codes.
func (d *description) problemOf(code wire.Code) *jsonschema.Schema {
	problem := reflect.TypeFor[wire.Problem]()
	s := d.reflect(problem)
	for f := range problem.Fields() {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		switch codes := strings.Fields(f.Tag.Get("codes")); {
		case slices.Contains(codes, string(code)):
			s.Required = append(s.Required, name)
		case len(codes) > 0 && !slices.Contains(codes, string(code)+"?"):
			s.Properties.Delete(name)
		case name == "code":
			s.Properties.Value(name).Enum = []any{code}
		}
	}
	_, s.Description = code.HTTP() // the code's title
	return s
}

// schema returns a reference to the schema of a struct of package wire. It registers that schema, and those of nested
// structs.
func (d *description) schema(t reflect.Type) object {
	if d.schemas[t.Name()] == nil {
		d.schemas[t.Name()] = d.reflect(t)
		for f := range t.Fields() {
			inner := f.Type
			if k := inner.Kind(); k == reflect.Slice || k == reflect.Pointer {
				inner = inner.Elem()
			}
			if inner.Kind() == reflect.Struct {
				d.schema(inner)
			}
		}
	}
	return object{"$ref": "#/components/schemas/" + t.Name()}
}

// reflect returns a new schema for the struct t, without registering it.
func (d *description) reflect(t reflect.Type) *jsonschema.Schema {
	s := d.reflector.ReflectFromType(t).Definitions[t.Name()]
	d.addConstants(t, s)
	return s
}

// addConstants lists the allowed values of each field with the struct tag "enum": the constants of package wire whose
// names begin with the tag's value. It also makes the fields that have a default optional.
func (d *description) addConstants(t reflect.Type, s *jsonschema.Schema) {
	for f := range t.Fields() {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		property, ok := s.Properties.Get(name)
		if !ok {
			continue
		}
		if property.Default != nil { // so it may be left out
			s.Required = slices.DeleteFunc(s.Required, func(r string) bool { return r == name })
		}
		prefix := f.Tag.Get("enum")
		for _, c := range d.constants {
			if prefix != "" && strings.HasPrefix(c.Name, prefix) {
				property.Enum = append(property.Enum, c.Value)
				if c.Comment != "" {
					property.Description = strings.TrimSpace(property.Description + " " + c.Value + ": " + c.Comment + ".")
				}
			}
		}
	}
}
