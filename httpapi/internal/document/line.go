package document

import (
	"bytes"
	"encoding/json/jsontext"
	"encoding/json/v2"

	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// DecodeLine decodes one request line of a stream. The line is a JSON object with the request's id, its other arguments
// and its body. The body stays raw: it is decoded later, and its exact bytes are hashed to recognize a retry.
func DecodeLine(line []byte, into *wire.StreamRequest) error {
	if err := json.Unmarshal(line, into, json.RejectUnknownMembers(true)); err != nil {
		return decodeError(line, nil, err) // nil: the refusal shows no example of a valid body
	}
	// Refuse a null in the line's top-level fields (depth 1). It would count as a missing field, and could so switch
	// off a check, such as that of a key's version. Nulls inside the body are checked when the body is decoded.
	if bytes.Contains(line, []byte("null")) {
		for d := jsontext.NewDecoder(bytes.NewReader(line)); ; {
			t, err := d.ReadToken()
			if err != nil {
				break
			}
			if t.Kind() == jsontext.KindNull && d.StackDepth() <= 1 {
				return nullRefused(d.StackPointer())
			}
		}
	}
	if into.ID == 0 || into.ID > wire.MaxNumber {
		return problem.Invalid("id", "must be a whole number from 1 to 2^53-1")
	}
	return nil
}
