package document

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"

	"fencepost/httpapi/internal/problem"
)

// This file has the unmarshalers for Decode's second pass. They accept two alternative spellings, which can only be
// recognized by the field's type: a number in quotes, and [] for an empty map.

// mayBeOtherSpelling reports whether strict decoding failed at a number, a string or an array. Such a value may be an
// alternative spelling, so a second pass is worth trying.
func mayBeOtherSpelling(err error) bool {
	value, ok := errors.AsType[*json.SemanticError](err)
	if !ok || errors.Is(value.Err, json.ErrUnknownName) {
		return false
	}
	return value.JSONKind == jsontext.KindNumber || value.JSONKind == jsontext.KindString || value.JSONKind == jsontext.KindBeginArray
}

// withSpellings returns opts with the unmarshalers of this file added. It keeps the unmarshalers that opts already
// has.
func withSpellings(opts []json.Options) json.Options {
	strict := json.JoinOptions(opts...)
	arrayLimits, _ := json.GetOption(strict, json.WithUnmarshalers)
	return json.JoinOptions(strict, json.WithUnmarshalers(json.JoinUnmarshalers(
		arrayLimits,
		json.UnmarshalFromFunc(quotedNumber[uint64]),
		json.UnmarshalFromFunc(quotedNumber[uint32]),
		json.UnmarshalFromFunc(emptyArrayAsMap[string]),
		json.UnmarshalFromFunc(emptyArrayAsMap[uint64]),
	)))
}

// quotedNumber decodes "142" as the number 142. Templates and jq --arg write numbers that way.
func quotedNumber[N uint32 | uint64](d *jsontext.Decoder, into *N) error {
	if d.PeekKind() != jsontext.KindString {
		return errors.ErrUnsupported // tells the JSON library to decode the value as usual
	}
	text, err := d.ReadToken()
	if err != nil {
		return err
	}
	n, ok := WholeNumber(text.String())
	// WholeNumber accepts plain digits up to 2^53-1. The number must also fit into N.
	if !ok || uint64(N(n)) != n {
		return problem.Invalid(fieldAt(d.StackPointer()), "must be a whole number within its range; in quotes, only plain digits without leading zeros")
	}
	*into = N(n)
	return nil
}

// emptyArrayAsMap decodes [] as an empty map. PHP writes an empty map that way.
func emptyArrayAsMap[V any](d *jsontext.Decoder, into *map[string]V) error {
	if d.PeekKind() != jsontext.KindBeginArray {
		return errors.ErrUnsupported // tells the JSON library to decode the value as usual
	}
	if _, err := d.ReadToken(); err != nil {
		return err
	}
	if d.PeekKind() != jsontext.KindEndArray {
		return problem.Invalid(fieldAt(d.StackPointer()), "must be a JSON object, not an array")
	}
	*into = map[string]V{}
	_, err := d.ReadToken()
	return err
}
