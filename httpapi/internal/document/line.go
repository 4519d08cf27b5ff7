package document

import (
	"bytes"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// DecodeLine reads a line of a stream. Its body stays as it came, for Decode and for the digest.
func DecodeLine(line []byte, into *wire.StreamRequest) error {
	if err := json.Unmarshal(line, into, json.RejectUnknownMembers(true)); err != nil {
		return decodeError(line, nil, err) // nil: the refusal shows no example of a valid body
	}
	if bytes.Contains(line, []byte("null")) { // it would switch off a check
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
