package stream

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"strconv"

	"fencepost/httpapi/wire"
)

// appendRequest writes a line of a stream. Its texts must be UTF-8. encoding/json takes several
// times as long, and might change the bytes of the body.
func appendRequest(b []byte, q *wire.StreamRequest) []byte {
	b = strconv.AppendUint(append(b, `{"id":`...), q.ID, 10)
	b = appendText(b, `,"op":`, q.Op)
	b = appendText(b, `,"name":`, q.Name)
	b = appendText(b, `,"idempotency_key":`, q.IdempotencyKey)
	if q.Body != nil {
		b = append(append(b, `,"body":`...), q.Body...)
	}
	if q.Token != 0 {
		b = strconv.AppendUint(append(b, `,"token":`...), q.Token, 10)
	}
	if q.Guard != nil {
		b = appendQuoted(append(b, `,"guard":`...), *q.Guard)
	}
	if q.Lease != nil {
		b = appendQuoted(append(b, `,"lease":`...), *q.Lease)
	}
	if q.Open {
		b = append(b, `,"open":true`...)
	}
	if q.IfVersion != nil {
		b = strconv.AppendUint(append(b, `,"if_version":`...), *q.IfVersion, 10)
	}
	b = appendText(b, `,"content_type":`, q.ContentType)
	if len(q.Value) > 0 {
		b = append(base64.StdEncoding.AppendEncode(append(b, `,"value_base64":"`...), q.Value), '"')
	}
	return append(b, "}\n"...)
}

// appendText writes a field, unless it is empty.
func appendText(b []byte, field, text string) []byte {
	if text == "" {
		return b
	}
	return appendQuoted(append(b, field...), text)
}

func appendQuoted(b []byte, text string) []byte {
	for i := range len(text) {
		if c := text[i]; c < ' ' || c == '"' || c == '\\' {
			quoted, _ := json.Marshal(text) // any string can be encoded
			return append(b, quoted...)
		}
	}
	return append(append(append(b, '"'), text...), '"')
}

// parseAnswer reads a line of a stream. The result of a success is left for its caller to decode,
// so that one goroutine doesn't do that for all.
func parseAnswer(line []byte) (wire.StreamAnswer, error) {
	id, rest, ok := cutNumber(line, `{"id":`)
	index, rest, ok2 := cutNumber(rest, `,"index":`)
	result, ok3 := bytes.CutPrefix(rest, []byte(`,"result":`))
	if ok && ok2 && ok3 && id != 0 && bytes.HasSuffix(result, []byte("}}")) {
		return wire.StreamAnswer{ID: id, Index: index, Result: bytes.Clone(result[:len(result)-1])}, nil
	}
	var a wire.StreamAnswer
	err := json.Unmarshal(line, &a)
	if err == nil && a.Problem == nil && (a.Result == nil || a.ID == 0) {
		err = errors.New("a line has neither a result nor a problem")
	}
	return a, err
}

// cutNumber takes a prefix, and the whole number behind it.
func cutNumber(b []byte, prefix string) (n uint64, rest []byte, ok bool) {
	rest, ok = bytes.CutPrefix(b, []byte(prefix))
	digits := 0
	for ; digits < len(rest) && rest[digits] >= '0' && rest[digits] <= '9'; digits++ {
		n = 10*n + uint64(rest[digits]-'0')
	}
	return n, rest[digits:], ok && digits > 0 && digits <= 16
}
