// Package document reads the JSON documents of requests, strictly and with errors that name the
// field, and writes those of answers.
package document

import (
	"bytes"
	"cmp"
	"errors"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"fencepost/httpapi/internal/admission"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// Decode reads the JSON document of a request into a struct of package wire. A field that the
// document leaves out keeps the value that it has there, its default. The document must name
// fields exactly, and each once; numbers must be whole, and only nullable fields may be null.
// Other spellings of a value, such as 1e4 or "142", cost a second pass.
func Decode(document []byte, into any, opts ...json.Options) error {
	document = bytes.TrimPrefix(document, []byte(byteOrderMark))
	opts = append(opts, json.RejectUnknownMembers(true))
	if !hasNull(document) { // the library would replace the default by zero
		err := json.Unmarshal(document, into, opts...)
		if err == nil {
			return nil
		}
		if !mayBeSpelling(err) {
			return notDecoded(document, into, err)
		}
	}
	document, refused := normalize(document, nullable(into))
	if err := json.Unmarshal(document, into, withSpellings(opts)); err != nil {
		return notDecoded(document, into, err)
	}
	return refused
}

// DecodeOptional is Decode for a document that may be left out.
func DecodeOptional(document []byte, into any) error {
	if len(document) == 0 {
		return nil
	}
	return Decode(document, into)
}

// DecodeTxn is Decode for a transaction, with its default, and with the options of BoundArrays.
func DecodeTxn(document []byte, into *Txn, bounds json.Options) error {
	into.Guard = wire.GuardLatest
	if len(document) <= admission.SmallBytes { // it has no room for more operations than fit into memory
		return Decode(document, into)
	}
	return Decode(document, into, bounds)
}

const byteOrderMark = "\ufeff"

// BoundArrays limits the arrays of requests while they are decoded, so that a body that is not
// too large does not take up many times its size.
func BoundArrays(ops, renewals int, low admission.LowTurn) json.Options {
	return json.WithUnmarshalers(json.JoinUnmarshalers(
		atMost("ops", ops, func(int, *TxnOp) {}),
		atMost("leases", renewals, func(i int, _ *renewal) { low.Item(i) }),
	))
}

// atMost limits an array. Before an element is decoded, begin is called with it and its index.
func atMost[T any](field string, limit int, begin func(i int, element *T)) *json.Unmarshalers {
	return json.UnmarshalFromFunc(func(d *jsontext.Decoder, element *T) error {
		_, i := d.StackIndex(d.StackDepth())
		if i == int64(limit) {
			return problem.TooMany(field, limit+skipElements(d), limit)
		}
		begin(int(i), element)
		return errors.ErrUnsupported // the library goes on with the element
	})
}

// skipElements counts the rest of an array without decoding it. It returns 0 if the array is malformed.
func skipElements(d *jsontext.Decoder) (count int) {
	for ; d.PeekKind() != ']'; count++ {
		if d.SkipValue() != nil {
			return 0
		}
	}
	return count
}

// notDecoded turns the library's error into one that names the field and says what it must be.
func notDecoded(document []byte, into any, err error) error {
	var own *problem.Error
	var syntax *jsontext.SyntacticError
	var value *json.SemanticError
	switch {
	case errors.As(err, &own):
		return own
	case errors.As(err, &syntax):
		field := fieldAt(syntax.JSONPointer)
		if errors.Is(syntax.Err, jsontext.ErrDuplicateName) {
			return problem.Invalid(field, "is given twice")
		}
		if bytes.IndexByte(document[:min(4, len(document))], 0) >= 0 {
			return problem.Invalid("body", "must be UTF-8, but looks like UTF-16")
		}
		if !bytes.HasPrefix(bytes.TrimLeft(document, " \t\r\n"), []byte("{")) {
			return problem.Invalid(field, "must be a JSON object, "+example(into))
		}
		return problem.Invalid(field, "is not JSON: "+syntax.Err.Error())
	case !errors.As(err, &value):
		return problem.Invalid("body", err.Error())
	}
	// The decoder stops at the first character of a text such as [object Object].
	if value.JSONPointer == "" && !jsontext.Value(document).IsValid(jsontext.AllowDuplicateNames(true)) {
		return problem.Invalid("body", "is not JSON: send a JSON object, "+example(into))
	}
	field := fieldAt(value.JSONPointer)
	if errors.Is(value.Err, json.ErrUnknownName) {
		return problem.Invalid(field, "is not a field of this request; the fields are: "+strings.Join(fieldNames(value.GoType), ", "))
	}
	want := map[reflect.Kind]string{
		reflect.Uint64: "a whole number", reflect.Uint32: "a whole number", reflect.String: "a string", reflect.Bool: "true or false", reflect.Slice: "an array",
	}[value.GoType.Kind()]
	is := map[jsontext.Kind]string{
		jsontext.KindNumber: cmp.Or(string(value.JSONValue), "a number"), // such as 0.5
		jsontext.KindString: "a string", jsontext.KindBeginObject: "an object", jsontext.KindBeginArray: "an array",
	}[value.JSONKind]
	return problem.Invalid(field, "must be "+cmp.Or(want, "a JSON object")+", not "+cmp.Or(is, value.JSONKind.String()))
}

// example shows a small body for a request, or says where to find one.
func example(request any) string {
	switch request.(type) {
	case *wire.AcquireRequest:
		return `such as {"holder":"me","ttl_ms":10000}`
	case *Renew, *wire.ReleaseRequest:
		return `such as {"token":9}`
	}
	return "as described at /v1/openapi.json"
}

// fieldNames returns the JSON names of a struct's fields, including those of embedded structs.
func fieldNames(object reflect.Type) (names []string) {
	if object == nil || object.Kind() != reflect.Struct {
		return nil
	}
	for _, field := range reflect.VisibleFields(object) {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		if name != "" && name != "-" {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// fieldAt is a place in a document as people write it: leases[2].token.
func fieldAt(p jsontext.Pointer) string {
	field := ""
	for part := range p.Tokens() {
		if _, err := strconv.Atoi(part); err == nil {
			field += "[" + part + "]"
			continue
		}
		if field != "" {
			field += "."
		}
		field += part
	}
	return cmp.Or(field, "body")
}

// WholeNumber reads digits without a sign or leading zeros, up to wire.MaxNumber.
func WholeNumber(s string) (uint64, bool) {
	if s == "" || len(s) > 16 || s[0] == '0' && len(s) > 1 {
		return 0, false
	}
	n, err := strconv.ParseUint(s, 10, 64)
	return n, err == nil && n <= wire.MaxNumber
}
