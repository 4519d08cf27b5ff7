package httpapi

import (
	"encoding/json"
	"testing"

	"fencepost/httpapi/wire"
)

// The line around an answer is written by hand, and not by the encoder.
func TestAStreamAnswerIsWrittenAsByTheLibrary(t *testing.T) {
	s := &operationStream{h: &Handler{}}
	result := wire.Released{Released: true}
	problem := &wire.Problem{Code: wire.CodeLeaseLost}
	marshal := func(v any) []byte {
		text, err := json.Marshal(v)
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	for line, answer := range map[string]wire.StreamAnswer{
		string(s.appendAnswer(nil, wire.MaxNumber, 57, `,"result":`, result)): {ID: wire.MaxNumber, Index: 57, Result: marshal(result)},
		string(s.appendAnswer(nil, 0, 0, `,"problem":`, problem)):             {Problem: problem},
	} {
		if want := string(marshal(answer)) + "\n"; line != want {
			t.Errorf("got %s, want %s", line, want)
		}
	}
}
