package document

import (
	"encoding"
	"encoding/json"
	"reflect"
	"regexp"
	"slices"
	"strings"
)

// A plan says how the Encoder writes the values of a type.
type plan struct {
	form    form
	element *plan   // of a pointer or slice
	fields  []field // of a struct
}

type form uint8

const (
	byLibrary form = iota // all that has none of the forms below
	asString
	asBool
	asInt
	asUint
	asPointer
	asSlice
	asStringMap
	asStruct
)

// A field is a field of a struct as it is written.
type field struct {
	plan
	index int
	name  string // quoted, and with its colon
	omit  omission
}

// An omission says when a field is left out.
type omission uint8

const (
	never omission = iota
	ifZero
	ifNoElements
)

func (o omission) applies(v reflect.Value) bool {
	return o == ifZero && v.IsZero() || o == ifNoElements && v.Len() == 0
}

// newPlan makes the plan of a type that is part of the types in outer.
func newPlan(t reflect.Type, outer []reflect.Type) *plan {
	if encodesItself(t) || slices.Contains(outer, t) {
		return &plan{form: byLibrary}
	}
	outer = append(outer, t)
	switch t.Kind() {
	case reflect.String:
		return &plan{form: asString}
	case reflect.Bool:
		return &plan{form: asBool}
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		return &plan{form: asInt}
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		return &plan{form: asUint}
	case reflect.Pointer:
		return &plan{form: asPointer, element: newPlan(t.Elem(), outer)}
	case reflect.Slice:
		if t.Elem().Kind() != reflect.Uint8 { // bytes are written in base64
			return &plan{form: asSlice, element: newPlan(t.Elem(), outer)}
		}
	case reflect.Map:
		if t == reflect.TypeFor[map[string]string]() {
			return &plan{form: asStringMap}
		}
	case reflect.Struct:
		if fields, ok := planFields(t, outer); ok {
			return &plan{form: asStruct, fields: fields}
		}
	}
	return &plan{form: byLibrary}
}

// encodesItself reports whether the library treats a type differently from others of its kind.
func encodesItself(t reflect.Type) bool {
	return hasMethods[json.Marshaler](t) || hasMethods[encoding.TextMarshaler](t) || t == reflect.TypeFor[json.Number]()
}

// hasMethods reports whether a type, or a pointer to it, implements the interface I.
func hasMethods[I any](t reflect.Type) bool {
	methods := reflect.TypeFor[I]()
	return t.Implements(methods) || reflect.PointerTo(t).Implements(methods)
}

// plainName matches the names of fields that need neither a check nor an escape.
var plainName = regexp.MustCompile(`^\w+$`)

// planFields lists the fields that are written. It returns false if the library has to write the struct.
func planFields(t reflect.Type, outer []reflect.Type) (fields []field, ok bool) {
	taken := map[string]bool{}
	for f := range t.Fields() {
		if f.Anonymous {
			return nil, false
		}
		tag := f.Tag.Get("json")
		if tag == "-" || !f.IsExported() {
			continue
		}
		name, option, _ := strings.Cut(tag, ",")
		if name == "" {
			name = f.Name
		}
		omit, known := omissionOf(option, f.Type)
		if !known || !plainName.MatchString(name) || taken[name] {
			return nil, false
		}
		taken[name] = true
		fields = append(fields, field{plan: *newPlan(f.Type, outer), index: f.Index[0], name: `"` + name + `":`, omit: omit})
	}
	return fields, true
}

// omissionOf translates the options of a field's tag. It returns false for those that only the library knows.
func omissionOf(option string, t reflect.Type) (omit omission, known bool) {
	switch option {
	case "":
		return never, true
	case "omitzero":
		return ifZero, !hasMethods[interface{ IsZero() bool }](t)
	case "omitempty":
		switch t.Kind() {
		case reflect.Array, reflect.Map, reflect.Slice:
			return ifNoElements, true
		case reflect.Struct:
			return never, true
		}
		return ifZero, true
	}
	return never, false
}
