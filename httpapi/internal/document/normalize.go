package document

import (
	"bytes"
	"encoding/json/jsontext"
	"slices"
	"strconv"
	"strings"

	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// This file rewrites a body that has nulls, or numbers such as 1e4 or 10000.0, so that Decode can decode it strictly.

// nullable returns the paths of a request's fields in which null means the same as leaving the field out. In a path, *
// stands for any array index or map key.
//
// A field that carries a condition or a guard mode is never listed, because a script's unset variable must not switch
// off a check. Those fields are guard, lease and if_version of a transaction, and cluster_id and member of a join.
func nullable(request any) []string {
	switch request.(type) {
	case *wire.AcquireRequest:
		return []string{"ttl_ms", "wait_ms", "grace_ms", "slots", "take", "metadata", "metadata/*"}
	case *Renew:
		return []string{"ttl_ms"}
	case *RenewMany:
		return []string{"leases/*/ttl_ms"}
	case *Cancel:
		return []string{"ticket"}
	case *Transfer:
		return []string{"to"}
	case *wire.JoinRequest:
		return []string{"voter", "version", "understands"}
	case *Txn: // a field that an operation requires is refused later, as missing
		return []string{"token", "tokens", "ops/*/lease", "ops/*/value_base64", "ops/*/content_type", "ops/*/open", "ops/*/to", "ops/*/force"}
	}
	return nil
}

// hasNull reports whether a document contains a JSON null. The word "null" inside a string does not count.
func hasNull(document []byte) bool {
	if !bytes.Contains(document, []byte("null")) {
		return false
	}
	d := jsontext.NewDecoder(bytes.NewReader(document))
	for {
		if t, err := d.ReadToken(); err != nil || t.Kind() == jsontext.KindNull {
			return err == nil
		}
	}
}

// normalize rewrites a document for strict decoding. It drops the nullable fields that are null, and writes whole
// numbers in plain digits. If any other value is null, nullErr is the refusal for the first such value. A document
// that is not valid JSON is returned unchanged, so that the decoder can say what is wrong with it.
func normalize(document []byte, nullable []string) (normal []byte, nullErr error) {
	var out bytes.Buffer
	d, e := jsontext.NewDecoder(bytes.NewReader(document)), jsontext.NewEncoder(&out)
	for {
		t, err := d.ReadToken()
		if err != nil {
			return document, problem.Invalid("body", "is not JSON")
		}
		// In an object, names and values alternate, so tokensRead is odd after a name.
		switch container, tokensRead := d.StackIndex(d.StackDepth()); {
		case nullErr != nil && t.Kind() != jsontext.KindNumber: // after the first refused null, copy all but numbers unchanged
			err = e.WriteToken(t)
		case t.Kind() == jsontext.KindString && container == jsontext.KindBeginObject && tokensRead%2 == 1: // a field's name
			// PeekKind invalidates t, so copy it. If the value is a permitted null, drop both the name and the value.
			name := t.Clone()
			if d.PeekKind() == jsontext.KindNull && matchesAny(d.StackPointer(), nullable) {
				err = d.SkipValue()
			} else {
				err = e.WriteToken(name)
			}
		case t.Kind() == jsontext.KindNumber:
			err = e.WriteValue(jsontext.Value(plainDigits(t.String())))
		case t.Kind() == jsontext.KindNull:
			nullErr = nullRefused(d.StackPointer())
			fallthrough
		default:
			err = e.WriteToken(t)
		}
		if err != nil {
			return document, problem.Invalid("body", "is not JSON")
		}
		// The top-level value is complete. Keep any trailing bytes, so that the decoder can refuse them.
		if d.StackDepth() == 0 {
			return append(out.Bytes(), document[d.InputOffset():]...), nullErr
		}
	}
}

// matchesAny reports whether a JSON pointer matches one of the patterns, which are paths as in nullable.
func matchesAny(p jsontext.Pointer, patterns []string) bool {
	parts := slices.Collect(p.Tokens())
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		return slices.EqualFunc(strings.Split(pattern, "/"), parts, func(want, got string) bool { return want == "*" || want == got })
	})
}

// nullRefused returns the refusal for a null at p. For a field that carries a check, it also explains why.
func nullRefused(p jsontext.Pointer) error {
	if matchesAny(p, []string{"guard", "lease", "ops/*/if_version", "cluster_id", "member"}) {
		return problem.Invalid(fieldAt(p), "must not be null, which would switch off a check: give a value, or leave the field out")
	}
	return problem.Invalid(fieldAt(p), "must not be null")
}

// plainDigits turns JSON numbers such as 10000.0 and 1e4 into 10000. It moves the decimal point in the text, so
// nothing is rounded. It returns the number unchanged if it is negative, not whole or too large.
func plainDigits(number string) string {
	const maxDigits = 20 // of a uint64
	mantissa, exponent, hasExponent := strings.Cut(strings.ToLower(number), "e")
	if !hasExponent {
		exponent = "0"
	}
	shift, err := strconv.ParseInt(exponent, 10, 32)
	if err != nil || number[0] == '-' {
		return number
	}
	whole, fraction, _ := strings.Cut(mantissa, ".")
	allDigits := strings.TrimLeft(whole+fraction, "0")
	digits := strings.TrimRight(allDigits, "0")
	// zeros is how many zeros must follow digits. For 1.50e3: the exponent 3, plus 1 trimmed zero, minus 2
	// decimal places, gives "15" and 2 zeros. A negative count means that the number is not whole.
	switch zeros := shift + int64(len(allDigits)-len(digits)-len(fraction)); {
	case digits == "":
		return "0"
	case zeros >= 0 && int64(len(digits))+zeros <= maxDigits:
		return digits + strings.Repeat("0", int(zeros))
	}
	return number
}
