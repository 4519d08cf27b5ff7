package document

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/go-json-experiment/json/jsontext"

	"fencepost/httpapi/internal/admission"
)

// Encoder writes the structs of package wire as JSON. It takes a fifth of the library's time: 0.3
// instead of 1.6 µs for the answer to an acquire or for an event, which each watcher has encoded for
// itself. With the library, a handler took 20 % more processor time for a write.
//
// It writes the common kinds of values itself, and hands all others to encoding/json. What it writes
// itself differs in two ways: a nil slice or map is empty and not null, and strings have only the
// escapes that JSON requires. It is safe for concurrent use.
type Encoder struct {
	plans sync.Map          // *plan by reflect.Type
	Low   admission.LowTurn // for long documents
}

// Append appends a struct of package wire, or a pointer to one. It panics on a value for which
// encoding/json returns an error, such as NaN.
func (e *Encoder) Append(b []byte, d any) []byte {
	if d == nil {
		return append(b, "null"...)
	}
	v := reflect.ValueOf(d)
	known, ok := e.plans.Load(v.Type())
	if !ok {
		known = newPlan(v.Type(), nil)
		e.plans.Store(v.Type(), known)
	}
	return e.append(b, v, known.(*plan))
}

func (e *Encoder) append(b []byte, v reflect.Value, p *plan) []byte {
	switch p.form {
	case asString:
		return appendString(b, v.String())
	case asBool:
		return strconv.AppendBool(b, v.Bool())
	case asInt:
		return strconv.AppendInt(b, v.Int(), 10)
	case asUint:
		return strconv.AppendUint(b, v.Uint(), 10)
	case asPointer:
		if v.IsNil() {
			return append(b, "null"...)
		}
		return e.append(b, v.Elem(), p.element)
	case asSlice:
		return e.appendSlice(b, v, p.element)
	case asStringMap:
		return appendStringMap(b, v.Interface().(map[string]string))
	case asStruct:
		return e.appendStruct(b, v, p.fields)
	}
	return appendByLibrary(b, v)
}

func (e *Encoder) appendSlice(b []byte, v reflect.Value, element *plan) []byte {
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
		b = e.append(b, v.Index(i), element)
	}
	return append(b, ']')
}

func appendStringMap(b []byte, texts map[string]string) []byte {
	names := slices.AppendSeq(make([]string, 0, 8), maps.Keys(texts))
	slices.Sort(names)
	b = append(b, '{')
	for _, name := range names {
		b = append(appendString(b, name), ':')
		b = append(appendString(b, texts[name]), ',')
	}
	return closeObject(b)
}

func (e *Encoder) appendStruct(b []byte, v reflect.Value, fields []field) []byte {
	b = append(b, '{')
	for i := range fields {
		f := &fields[i]
		value := v.Field(f.index)
		switch f.form { // what most fields are, without another call
		case asString:
			if s := value.String(); s != "" || f.omit == never {
				b = append(appendString(append(b, f.name...), s), ',')
			}
		case asUint:
			if n := value.Uint(); n != 0 || f.omit == never {
				b = append(strconv.AppendUint(append(b, f.name...), n, 10), ',')
			}
		default:
			if !f.omit.applies(value) {
				b = append(e.append(append(b, f.name...), value, &f.plan), ',')
			}
		}
	}
	return closeObject(b)
}

func appendByLibrary(b []byte, v reflect.Value) []byte {
	if v.CanAddr() { // the library then finds the methods of the pointer, too
		v = v.Addr()
	}
	text, err := json.Marshal(v.Interface())
	if err != nil {
		panic(fmt.Errorf("encoding %v: %w", v.Type(), err))
	}
	return append(b, text...)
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
