package nodes

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"testing"
)

// A Reply is the response to one HTTP request, or the error that prevented it.
type Reply struct {
	Status int // 0: there was no response
	Header http.Header
	Raw    []byte
	Body   map[string]any // nil unless Raw is a JSON object
	Err    error
}

// ReadReply reads a response to its end, and closes it.
func ReadReply(resp *http.Response) Reply {
	defer resp.Body.Close()
	raw, err := io.ReadAll(resp.Body)
	r := Reply{Status: resp.StatusCode, Header: resp.Header, Raw: raw, Err: err}
	decoder := json.NewDecoder(bytes.NewReader(raw))
	decoder.UseNumber()     // tokens can be too large for a float64
	decoder.Decode(&r.Body) // not every body is JSON
	return r
}

// Number returns a numeric field of the body, or 0.
func (r Reply) Number(field string) uint64 {
	number, _ := r.Body[field].(json.Number)
	n, _ := number.Int64()
	return uint64(n)
}

// Text returns a string field of the body, or "".
func (r Reply) Text(field string) string {
	text, _ := r.Body[field].(string)
	return text
}

// List returns the objects in an array field of the body.
func (r Reply) List(field string) (list []map[string]any) {
	items, _ := r.Body[field].([]any)
	for _, item := range items {
		if object, ok := item.(map[string]any); ok {
			list = append(list, object)
		}
	}
	return list
}

func (r Reply) String() string { return fmt.Sprintf("%d %s %v", r.Status, r.Raw, r.Err) }

// Expect ends the test unless a reply has this status, error code and reason.
func Expect(t testing.TB, what string, r Reply, status int, code, reason string) {
	t.Helper()
	if r.Status != status || r.Text("code") != code || r.Text("reason") != reason {
		t.Fatalf("%s: got %s, want %d %s %s", what, r, status, code, reason)
	}
}
