// Package flatjson decodes the most frequent answers several times as fast as encoding/json. With 256 goroutines, that
// gives about 15% more reads a second. It is written by hand because the client's core may not depend on another
// library.
//
// Its fast path only parses a flat object without white space, whose values are unsigned integers, booleans, empty
// objects, and ASCII strings without escapes. It passes all other input to encoding/json, which also reports all
// errors.
package flatjson

import (
	"bytes"
	"encoding/json"
	"reflect"
	"strings"
	"sync"
)

const (
	maxMembers = 16 // an object with more members is left to encoding/json
	maxDigits  = 19 // any number with this many digits fits into a uint64
)

// A member is one name-value pair of a JSON object: the struct field for its name, and its parsed value. The field's
// kind determines which of text, number and boolean is set.
type member struct {
	field
	text    []byte
	number  uint64
	boolean bool
}

// Unmarshal has the effect of json.Unmarshal. document must point to a struct that has no UnmarshalJSON method.
func Unmarshal(data []byte, document any) error {
	target := reflect.ValueOf(document).Elem()
	var buffer [maxMembers]member
	members, ok := parse(buffer[:0], data, fieldsOf(target.Type()))
	if !ok {
		return json.Unmarshal(data, document)
	}
	for _, m := range members {
		m.store(target.Field(m.index))
	}
	return nil
}

// parse appends the members of the JSON object in data to members. It returns false if the fast path can't handle data.
func parse(members []member, data []byte, fields map[string]field) ([]member, bool) {
	rest, ok := bytes.CutPrefix(bytes.TrimSuffix(data, []byte("\n")), []byte("{"))
	for ok && len(members) < maxMembers {
		var m member
		m, rest, ok = cutMember(rest, fields)
		if !ok {
			break
		}
		members = append(members, m)
		if string(rest) == "}" {
			return members, true
		}
		rest, ok = bytes.CutPrefix(rest, []byte(","))
	}
	return nil, false
}

// cutMember parses one "name":value pair at the start of data, and returns it with the rest of data. ok is false if the
// fast path can't handle the pair. cutString, cutNumber and cutBool do the same for single values.
func cutMember(data []byte, fields map[string]field) (m member, rest []byte, ok bool) {
	name, rest, ok := cutString(data)
	if !ok {
		return m, nil, false
	}
	rest, ok = bytes.CutPrefix(rest, []byte(":"))
	if !ok {
		return m, nil, false
	}
	// The kind of the struct's field says what value to expect. An unknown name has the zero kind.
	m.field = fields[string(name)]
	switch m.kind {
	case reflect.String, reflect.Pointer: // the only supported pointer is *string
		m.text, rest, ok = cutString(rest)
	case reflect.Uint64:
		m.number, rest, ok = cutNumber(rest)
	case reflect.Bool:
		m.boolean, rest, ok = cutBool(rest)
	case reflect.Map:
		rest, ok = bytes.CutPrefix(rest, []byte("{}"))
	default: // the struct has no supported field of this name
		ok = false
	}
	return m, rest, ok
}

func cutString(data []byte) (text, rest []byte, ok bool) {
	data, ok = bytes.CutPrefix(data, []byte(`"`))
	if !ok {
		return nil, nil, false
	}
	for i, c := range data {
		if c == '"' {
			return data[:i], data[i+1:], true
		}
		if c < ' ' || c > '~' || c == '\\' {
			break
		}
	}
	return nil, nil, false
}

func cutNumber(data []byte) (number uint64, rest []byte, ok bool) {
	digits := 0
	for digits < len(data) && data[digits] >= '0' && data[digits] <= '9' {
		number = 10*number + uint64(data[digits]-'0')
		digits++
	}
	leadingZero := digits > 1 && data[0] == '0'
	return number, data[digits:], digits > 0 && digits <= maxDigits && !leadingZero
}

func cutBool(data []byte) (boolean bool, rest []byte, ok bool) {
	rest, ok = bytes.CutPrefix(data, []byte("true"))
	if ok {
		return true, rest, true
	}
	rest, ok = bytes.CutPrefix(data, []byte("false"))
	return false, rest, ok
}

// store writes the member's value to target, its struct field.
func (m *member) store(target reflect.Value) {
	switch m.kind {
	case reflect.String:
		target.SetString(string(m.text))
	case reflect.Pointer:
		if target.IsNil() {
			target.Set(reflect.ValueOf(new(string)))
		}
		target.Elem().SetString(string(m.text))
	case reflect.Uint64:
		target.SetUint(m.number)
	case reflect.Bool:
		target.SetBool(m.boolean)
	case reflect.Map:
		if target.IsNil() {
			target.Set(reflect.MakeMap(target.Type()))
		}
	}
}

// A field is a struct field that this package can fill.
type field struct {
	index int          // its index in the struct
	kind  reflect.Kind // reflect.Pointer stands for *string, and reflect.Map for map[string]string
}

// knownFields caches the result of fieldsOf for each struct type.
var knownFields sync.Map

// fieldsOf returns the fields of a struct type that this package can fill, by their JSON names.
func fieldsOf(document reflect.Type) map[string]field {
	if known, ok := knownFields.Load(document); ok {
		return known.(map[string]field)
	}
	fields := map[string]field{}
	for i := range document.NumField() {
		f := document.Field(i)
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		if name == "" || name == "-" || strings.Contains(options, "string") {
			continue
		}
		switch f.Type {
		case reflect.TypeFor[string](), reflect.TypeFor[*string](), reflect.TypeFor[uint64](), reflect.TypeFor[bool](), reflect.TypeFor[map[string]string]():
			fields[name] = field{i, f.Type.Kind()}
		}
	}
	knownFields.Store(document, fields)
	return fields
}
