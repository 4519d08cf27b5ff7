package document

import (
	"bytes"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/go-json-experiment/json/jsontext"

	"fencepost/httpapi/internal/admission"
)

// Encoder writes the structs of package wire as JSON. It knows what these need and no more, and
// takes a fifth of the library's time: 0.3 instead of 1.6 µs for the answer to an acquire or for
// an event, which each watcher has encoded for itself. With the library, a handler took 20 % more
// processor time for a write. It is safe for concurrent use.
type Encoder struct {
	structs sync.Map          // fields by type
	Low     admission.LowTurn // for long documents
}

// field is a field of a struct as it is written.
type field struct {
	index    int
	name     string // quoted, and with its colon
	omitZero bool
	kind     reflect.Kind
}

func (e *Encoder) fields(t reflect.Type) []field {
	if known, ok := e.structs.Load(t); ok {
		return known.([]field)
	}
	fields := make([]field, t.NumField())
	for i := range fields {
		name, option, _ := strings.Cut(t.Field(i).Tag.Get("json"), ",")
		fields[i] = field{i, `"` + name + `":`, option != "", t.Field(i).Type.Kind()}
	}
	e.structs.Store(t, fields)
	return fields
}

// Append appends a struct of package wire, or a pointer to one.
func (e *Encoder) Append(b []byte, d any) []byte { return e.append(b, reflect.ValueOf(d)) }

func (e *Encoder) append(b []byte, v reflect.Value) []byte {
	switch v.Kind() {
	case reflect.String:
		return appendString(b, v.String())
	case reflect.Bool:
		return strconv.AppendBool(b, v.Bool())
	case reflect.Int, reflect.Int64:
		return strconv.AppendInt(b, v.Int(), 10)
	case reflect.Uint64:
		return strconv.AppendUint(b, v.Uint(), 10)
	case reflect.Pointer:
		return e.append(b, v.Elem())
	case reflect.Slice:
		b = append(b, '[')
		rested := len(b)
		for i := range v.Len() {
			if len(b)-rested >= admission.StepBytes {
				e.Low.Step()
				rested = len(b)
			}
			if i > 0 {
				b = append(b, ',')
			}
			b = e.append(b, v.Index(i))
		}
		return append(b, ']')
	case reflect.Map:
		b = append(b, '{')
		texts := v.Interface().(map[string]string)
		names := slices.AppendSeq(make([]string, 0, 8), maps.Keys(texts))
		slices.Sort(names)
		for _, name := range names {
			b = append(appendString(append(appendString(b, name), ':'), texts[name]), ',')
		}
		return closeObject(b)
	}
	b = append(b, '{')
	for _, f := range e.fields(v.Type()) {
		value := v.Field(f.index)
		switch f.kind { // what most fields are, without another call
		case reflect.String:
			if s := value.String(); s != "" || !f.omitZero {
				b = append(appendString(append(b, f.name...), s), ',')
			}
		case reflect.Uint64:
			if n := value.Uint(); n != 0 || !f.omitZero {
				b = append(strconv.AppendUint(append(b, f.name...), n, 10), ',')
			}
		default:
			if !f.omitZero || !value.IsZero() {
				b = append(e.append(append(b, f.name...), value), ',')
			}
		}
	}
	return closeObject(b)
}

// appendString writes U+FFFD for what is not UTF-8, which can't be in the state.
func appendString(b []byte, s string) []byte {
	b, _ = jsontext.AppendQuote(b, s)
	return b
}

// closeObject ends an object whose last member, if it has one, has a comma behind it.
func closeObject(b []byte) []byte { return append(bytes.TrimSuffix(b, []byte(",")), '}') }

// Milliseconds of a duration, rounded down: what a client counts on must never
// be more than there is (P7).
func Milliseconds(d time.Duration) uint64 { return uint64(max(0, d).Milliseconds()) }
