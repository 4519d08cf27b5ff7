package stream

import (
	"bytes"
	"encoding/json"
	"reflect"
	"testing"
	"unicode/utf8"

	"fencepost/httpapi/wire"
)

// Lines are written and read by hand, and mean what they do to encoding/json.
func FuzzStreamLines(f *testing.F) {
	f.Add(`a "b" \`+"\n\u2028", []byte(`{"id":1,"index":2,"result":{"a":{}}}`), uint64(3))
	f.Add("ä", []byte(`{"id":0,"index":2,"problem":{"code":"no_leader"}}`), uint64(0))
	f.Fuzz(func(t *testing.T, text string, line []byte, n uint64) {
		var want wire.StreamAnswer
		if got, err := parseAnswer(line); err == nil && json.Valid(got.Result) && (json.Unmarshal(line, &want) == nil && (got.ID != want.ID || got.Index != want.Index)) {
			t.Errorf("%q: got %+v, want %+v", line, got, want)
		}
		if text == "" || len(line) == 0 || !utf8.ValidString(text) {
			return
		}
		q := wire.StreamRequest{ID: n, Op: text, Name: text, IdempotencyKey: text, Body: []byte(`{}`), Token: n, Guard: &text, Lease: &text, Open: true, IfVersion: &n, ContentType: text, Value: line}
		var got wire.StreamRequest
		b := appendRequest(nil, &q)
		if err := json.Unmarshal(b, &got); err != nil || !reflect.DeepEqual(got, q) || bytes.IndexByte(b, '\n') != len(b)-1 {
			t.Errorf("%q: got %+v, %v", b, got, err)
		}
	})
}

// A field that appendRequest forgot could be a condition, and the write would be made without it.
func TestEveryFieldOfARequestIsWritten(t *testing.T) {
	var want, got wire.StreamRequest
	fields := reflect.ValueOf(&want).Elem()
	for i := range fields.NumField() {
		switch field := fields.Field(i); field.Kind() {
		case reflect.String:
			field.SetString("text")
		case reflect.Uint64:
			field.SetUint(7)
		case reflect.Bool:
			field.SetBool(true)
		case reflect.Slice:
			field.SetBytes([]byte("{}"))
		case reflect.Pointer: // to zero, which means something else than nil
			field.Set(reflect.New(field.Type().Elem()))
		default:
			t.Fatalf("this test can't fill the field %s", fields.Type().Field(i).Name)
		}
	}
	line := appendRequest(nil, &want)
	if err := json.Unmarshal(line, &got); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%s: got %+v, %v; want %+v", line, got, err, want)
	}
}
