package httpapi

import (
	"bytes"
	"cmp"
	"errors"
	"net/http"
	"reflect"
	"strconv"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"fencepost/httpapi/wire"
)

// invalidField is what is wrong with a request: a 400 that names the field.
type invalidField struct {
	field, detail string
}

func (e *invalidField) Error() string { return e.field + ": " + e.detail }

// of names the element of an array that has the field.
func (e *invalidField) of(array string, i int) *invalidField {
	if e == nil {
		return nil
	}
	return &invalidField{array + "[" + strconv.Itoa(i) + "]." + e.field, e.detail}
}

// decode reads the JSON document of a request into a struct of package wire. A field that the
// document leaves out keeps the value that it has there, its default. The document must name
// fields exactly, and each once; numbers must be whole, and only nullable fields may be null.
func decode(document []byte, into any, opts ...json.Options) *invalidField {
	document = bytes.TrimPrefix(document, []byte(byteOrderMark))
	opts = append(opts, json.RejectUnknownMembers(true))
	if !hasNull(document) { // the library would replace the default by zero
		err := json.Unmarshal(document, into, opts...)
		if err == nil {
			return nil
		}
		if value, ok := errors.AsType[*json.SemanticError](err); !ok || value.JSONKind != jsontext.KindNumber {
			return notDecoded(document, err)
		}
	}
	document, refused := normalize(document, nullable(into))
	if err := json.Unmarshal(document, into, opts...); err != nil {
		return notDecoded(document, err)
	}
	return refused
}

const byteOrderMark = "\ufeff"

// boundArrays limits the arrays of requests while they are decoded, so that a body that is not
// too large does not take up many times its size.
func boundArrays(l *Limits, low lowTurn) json.Options {
	return json.WithUnmarshalers(json.JoinUnmarshalers(
		atMost("ops", l.TxnOps, func(int, *txnOp) {}),
		atMost("leases", l.BatchRenewals, func(i int, _ *renewal) { low.item(i) }),
	))
}

// atMost limits an array. Before an element is decoded, begin is called with it and its index.
func atMost[T any](field string, limit int, begin func(i int, element *T)) *json.Unmarshalers {
	return json.UnmarshalFromFunc(func(d *jsontext.Decoder, element *T) error {
		_, i := d.StackIndex(d.StackDepth())
		if i == int64(limit) {
			return &invalidField{field, "must not have more than " + strconv.Itoa(limit) + " elements"}
		}
		begin(int(i), element)
		return errors.ErrUnsupported // the library goes on with the element
	})
}

// notDecoded turns the library's error into one that names the field and says what it must be.
func notDecoded(document []byte, err error) *invalidField {
	var own *invalidField
	var syntax *jsontext.SyntacticError
	var value *json.SemanticError
	switch {
	case errors.As(err, &own):
		return own
	case errors.As(err, &syntax):
		field := fieldAt(syntax.JSONPointer)
		if errors.Is(syntax.Err, jsontext.ErrDuplicateName) {
			return &invalidField{field, "is given twice"}
		}
		if bytes.IndexByte(document[:min(4, len(document))], 0) >= 0 {
			return &invalidField{"body", "must be UTF-8, but looks like UTF-16"}
		}
		if !bytes.HasPrefix(bytes.TrimLeft(document, " \t\r\n"), []byte("{")) {
			return &invalidField{field, "must be a JSON object"}
		}
		return &invalidField{field, "is not JSON: " + syntax.Err.Error()}
	case !errors.As(err, &value):
		return &invalidField{"body", err.Error()}
	}
	field := fieldAt(value.JSONPointer)
	if errors.Is(value.Err, json.ErrUnknownName) {
		return &invalidField{field, "is not a field of this request"}
	}
	want := "a JSON object"
	switch value.GoType.Kind() {
	case reflect.Uint64, reflect.Uint32:
		want = "a whole number"
	case reflect.String:
		want = "a string"
	case reflect.Bool:
		want = "true or false"
	case reflect.Slice:
		want = "an array"
	}
	is := value.JSONKind.String() // such as true
	switch value.JSONKind {
	case jsontext.KindNumber:
		is = cmp.Or(string(value.JSONValue), "a number") // such as 0.5
	case jsontext.KindString:
		is = "a string"
	case jsontext.KindBeginObject:
		is = "an object"
	case jsontext.KindBeginArray:
		is = "an array"
	}
	return &invalidField{field, "must be " + want + ", not " + is}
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

// within says what is wrong with a number that has limits; nil: nothing.
func within(field string, n, least, most uint64) *invalidField {
	if n >= least && n <= most {
		return nil
	}
	return &invalidField{field, "must be from " + strconv.FormatUint(least, 10) + " to " + strconv.FormatUint(most, 10)}
}

// checkToken says what is wrong with the token of a request, or that it has none.
func checkToken(field string, token uint64) *invalidField {
	if token >= 1 && token <= wire.MaxNumber {
		return nil
	}
	return &invalidField{field, "is required: a token is a whole number from 1 to 2^53-1"}
}

// ok answers 200 with a document of package wire.
func (x *exchange) ok(document any) { x.okLarge(document, 384) }

// okLarge is ok for a document of about so many bytes.
func (x *exchange) okLarge(document any, size int) {
	b := x.h.encoder.document(make([]byte, 0, size), document)
	x.answer(http.StatusOK, contentTypeJSON, append(b, '\n'))
}
