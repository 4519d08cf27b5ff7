package document

import (
	jsonv1 "encoding/json"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"fmt"
	"time"

	"fencepost/httpapi/internal/admission"
)

// encodeOptions never change. They are joined once, because every answer needs them.
var encodeOptions = json.JoinOptions(
	jsonv1.OmitEmptyWithLegacySemantics(true), // omitempty also omits false and 0, as in encoding/json
	json.Deterministic(true),                  // sorts the keys of maps
	jsontext.AllowInvalidUTF8(true),
	jsontext.AllowDuplicateNames(true), // invalid UTF-8 is replaced, which can make two map keys equal
)

// Encoder writes the structs of package wire as JSON. It differs from encoding/json in two ways: it writes a nil slice
// or map as empty instead of null, and it escapes only the characters that JSON requires.
type Encoder struct {
	Low admission.LowTurn // lets other goroutines run while a long document is encoded
}

// Append appends the JSON for d to b. d is a struct of package wire, or a pointer to one. Append panics on a value
// that JSON can't represent, such as NaN.
func (e *Encoder) Append(b []byte, d any) []byte {
	w := steppedBuffer{bytes: b, yieldedAt: len(b), low: e.Low}
	if err := json.MarshalWrite(&w, d, encodeOptions); err != nil {
		panic(fmt.Errorf("encoding %T: %w", d, err))
	}
	return w.bytes
}

// A steppedBuffer collects the encoder's output. After every admission.StepBytes, it lets other goroutines run.
type steppedBuffer struct {
	bytes     []byte
	yieldedAt int // the length of bytes when other goroutines last got to run
	low       admission.LowTurn
}

func (w *steppedBuffer) Write(part []byte) (int, error) {
	if len(w.bytes)-w.yieldedAt >= admission.StepBytes {
		w.low.Yield()
		w.yieldedAt = len(w.bytes)
	}
	w.bytes = append(w.bytes, part...)
	return len(part), nil
}

// Milliseconds returns d in whole milliseconds, or 0 if d is negative. It rounds down, because a client must never
// count on more time than its lease has (P7).
func Milliseconds(d time.Duration) uint64 { return uint64(max(0, d).Milliseconds()) }
