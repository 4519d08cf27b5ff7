// Package document decodes the JSON bodies of requests, and encodes those of answers. A document is such a JSON body.
//
// Decoding is strict, and its errors name the field that is wrong. But it accepts a few alternative spellings of a
// value, which scripts and templates often produce: 1e4 or "10000" for the number 10000, and [] for an empty map. It
// also accepts null in the fields that are nullable, where null means the same as leaving the field out.
package document

import (
	"bytes"
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"fencepost/httpapi/internal/admission"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// Decode decodes the JSON body of a request into a struct of package wire. A field that the body leaves out keeps the
// value that it has in the struct, which is its default. Field names must match exactly and occur only once, numbers
// must be whole, and only nullable fields may be null.
//
// Most bodies are decoded in one pass. A body with a null, or with an alternative spelling such as 1e4 or "142", is
// normalized and then decoded in a second pass.
func Decode(document []byte, into any, opts ...json.Options) error {
	document = bytes.TrimPrefix(document, []byte(byteOrderMark))
	opts = append(opts, json.RejectUnknownMembers(true))
	// A body with a null skips the first pass, in which the JSON library would replace the field's default with zero.
	if !hasNull(document) {
		err := json.Unmarshal(document, into, opts...)
		if err == nil {
			return nil
		}
		if !mayBeOtherSpelling(err) { // such as bad syntax or an unknown field, which a second pass can't mend
			return decodeError(document, into, err)
		}
	}
	// normalize drops the nulls of nullable fields, and rewrites numbers such as 1e4. nullErr refuses any other null.
	// withSpellings makes the decoder accept numbers in quotes, and [] for a map.
	document, nullErr := normalize(document, nullable(into))
	if err := json.Unmarshal(document, into, withSpellings(opts)); err != nil {
		return decodeError(document, into, err)
	}
	return nullErr
}

// DecodeOptional is like Decode, but it accepts an empty body.
func DecodeOptional(document []byte, into any) error {
	if len(document) == 0 {
		return nil
	}
	return Decode(document, into)
}

// DecodeTxn is like Decode, for a transaction. It sets the default guard mode. bounds, from BoundArrays, limits the
// number of operations.
func DecodeTxn(document []byte, into *Txn, bounds json.Options) error {
	into.Guard = wire.GuardLatest
	if len(document) <= admission.SmallBytes { // the operations of a small body can't take much memory
		return Decode(document, into)
	}
	return Decode(document, into, bounds)
}

const byteOrderMark = "\ufeff"

// MaxDepth is how many levels of nested objects and arrays the JSON library accepts. The library does not export it.
const MaxDepth = 10_000

// BoundArrays returns decoding options that allow at most ops operations in a transaction, and at most renewals
// elements in a batch of renewals. The limits apply during decoding, because a body of permitted size could otherwise
// take many times its size in memory. low.YieldAtItem lets other goroutines run after every few renewals.
func BoundArrays(ops, renewals int, low admission.LowTurn) json.Options {
	return json.WithUnmarshalers(json.JoinUnmarshalers(
		atMost("ops", ops, func(int, *TxnOp) {}),
		atMost("leases", renewals, func(i int, _ *renewal) { low.YieldAtItem(i) }),
	))
}

// atMost returns an unmarshaler that refuses an array of T with more than limit elements. field is the array's name in
// the refusal. Before an element is decoded, begin is called with its index and its address.
func atMost[T any](field string, limit int, begin func(i int, element *T)) *json.Unmarshalers {
	return json.UnmarshalFromFunc(func(d *jsontext.Decoder, element *T) error {
		_, i := d.StackIndex(d.StackDepth()) // the number of elements before this one
		if i == int64(limit) {
			return problem.TooMany(field, limit+skipElements(d), limit)
		}
		begin(int(i), element)
		return errors.ErrUnsupported // tells the JSON library to decode the element as usual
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

// decodeError turns an error of the JSON library into a refusal that names the field, and says what it must be. into
// is the struct that was being decoded, or nil.
func decodeError(document []byte, into any, err error) error {
	var refusal *problem.Error
	var syntaxErr *jsontext.SyntacticError
	var valueErr *json.SemanticError
	switch {
	case errors.As(err, &refusal):
		return refusal
	case errors.As(err, &syntaxErr):
		// The JSON pointer is the path to the error, with one slash for each level of nesting.
		if strings.Count(string(syntaxErr.JSONPointer), "/") >= MaxDepth {
			return problem.Invalid("body", "is nested too deep: the limit is "+strconv.Itoa(MaxDepth)+" levels")
		}
		field := fieldAt(syntaxErr.JSONPointer)
		if errors.Is(syntaxErr.Err, jsontext.ErrDuplicateName) {
			return problem.Invalid(field, "is given twice")
		}
		// In UTF-16, ASCII characters contain a zero byte.
		if bytes.IndexByte(document[:min(4, len(document))], 0) >= 0 {
			return problem.Invalid("body", "must be UTF-8, but looks like UTF-16")
		}
		if !bytes.HasPrefix(bytes.TrimLeft(document, " \t\r\n"), []byte("{")) {
			return problem.Invalid(field, "must be a JSON object, "+example(into))
		}
		return problem.Invalid(field, "is not JSON: "+syntaxErr.Err.Error())
	case !errors.As(err, &valueErr):
		return problem.Invalid("body", problem.Excerpt(err.Error(), problem.MaxEcho))
	}
	// What remains is an unknown field, or a value of the wrong type. A body such as "[object Object]" also gets here:
	// the decoder takes it for an array, and stops at its first character. Tell the client that it is no JSON at all.
	if valueErr.JSONPointer == "" && !jsontext.Value(document).IsValid(jsontext.AllowDuplicateNames(true)) {
		return problem.Invalid("body", "is not JSON: send a JSON object, "+example(into))
	}
	field := fieldAt(valueErr.JSONPointer)
	if errors.Is(valueErr.Err, json.ErrUnknownName) {
		return problem.Invalid(field, "is not a field of this request; the fields are: "+strings.Join(fieldNames(valueErr.GoType), ", "))
	}
	expected := map[reflect.Kind]string{
		reflect.Uint64: "a whole number", reflect.Uint32: "a whole number", reflect.String: "a string", reflect.Bool: "true or false", reflect.Slice: "an array",
	}[valueErr.GoType.Kind()]
	sent := map[jsontext.Kind]string{
		jsontext.KindNumber: cmp.Or(problem.Excerpt(string(valueErr.JSONValue), problem.MaxEcho), "a number"), // such as 0.5
		jsontext.KindString: "a string", jsontext.KindBeginObject: "an object", jsontext.KindBeginArray: "an array",
	}[valueErr.JSONKind]
	return problem.Invalid(field, "must be "+cmp.Or(expected, "a JSON object")+", not "+cmp.Or(sent, valueErr.JSONKind.String()))
}

// example returns the part of an error text that shows a small valid body for a request, or says where to find one.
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

// fieldAt formats a JSON pointer as a readable field name, such as leases[2].token. The root is called "body".
func fieldAt(p jsontext.Pointer) string {
	var field strings.Builder
	for part := range p.Tokens() {
		if _, isIndex := WholeNumber(part); isIndex {
			field.WriteString("[" + part + "]")
			continue
		}
		if field.Len() > 0 {
			field.WriteByte('.')
		}
		field.WriteString(part)
	}
	return cmp.Or(field.String(), "body")
}

// WholeNumber parses a decimal number of at most wire.MaxNumber, without a sign or leading zeros. It reports whether s
// is such a number.
func WholeNumber(s string) (uint64, bool) {
	// MaxNumber, which is 2^53-1, has 16 digits.
	if s == "" || len(s) > 16 || s[0] == '0' && len(s) > 1 {
		return 0, false
	}
	n, err := strconv.ParseUint(s, 10, 64)
	return n, err == nil && n <= wire.MaxNumber
}
