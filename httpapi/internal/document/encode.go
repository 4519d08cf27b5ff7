package document

import (
	"fmt"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
	jsonv1 "github.com/go-json-experiment/json/v1"

	"fencepost/httpapi/internal/admission"
)

// encodeOptions never change. They are joined once, because every answer needs them.
var encodeOptions = json.JoinOptions(
	jsonv1.OmitEmptyWithLegacySemantics(true),
	json.Deterministic(true),
	jsontext.AllowInvalidUTF8(true),
	jsontext.AllowDuplicateNames(true), // two invalid names may be written alike
)

// Encoder writes the structs of package wire as JSON. It differs from encoding/json in two ways: a nil
// slice or map is empty and not null, and strings have only the escapes that JSON requires.
type Encoder struct {
	Low admission.LowTurn // for long documents
}

// Append appends a struct of package wire, or a pointer to one. It panics on a value that JSON can't hold, such as NaN.
func (e *Encoder) Append(b []byte, d any) []byte {
	w := steppedBuffer{bytes: b, yieldedAt: len(b), low: e.Low}
	if err := json.MarshalWrite(&w, d, encodeOptions); err != nil {
		panic(fmt.Errorf("encoding %T: %w", d, err))
	}
	return w.bytes
}

// A steppedBuffer yields the processor between the parts of a long document.
type steppedBuffer struct {
	bytes     []byte
	yieldedAt int // the length of bytes when other goroutines last got to run
	low       admission.LowTurn
}

func (w *steppedBuffer) Write(part []byte) (int, error) {
	if len(w.bytes)-w.yieldedAt >= admission.StepBytes {
		w.low.Step()
		w.yieldedAt = len(w.bytes)
	}
	w.bytes = append(w.bytes, part...)
	return len(part), nil
}

// Milliseconds of a duration, rounded down: what a client counts on must never
// be more than there is (P7).
func Milliseconds(d time.Duration) uint64 { return uint64(max(0, d).Milliseconds()) }
