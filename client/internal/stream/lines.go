package stream

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"strconv"

	"fencepost/httpapi/wire"
)

// This file encodes the requests of a stream and decodes its answers, each of which is one line of JSON. For speed, it
// handles the common cases by hand.

// appendRequest appends req to b as one line of JSON. The strings in req must be valid UTF-8. It does not use
// encoding/json, which takes several times as long, and might change the bytes of req.Body.
func appendRequest(b []byte, req *wire.StreamRequest) []byte {
	b = strconv.AppendUint(append(b, `{"id":`...), req.ID, 10)
	b = appendStringField(b, `,"op":`, req.Op)
	b = appendStringField(b, `,"name":`, req.Name)
	b = appendStringField(b, `,"idempotency_key":`, req.IdempotencyKey)
	if req.Body != nil {
		b = append(append(b, `,"body":`...), req.Body...)
	}
	if req.Token != 0 {
		b = strconv.AppendUint(append(b, `,"token":`...), req.Token, 10)
	}
	if req.Guard != nil {
		b = appendQuoted(append(b, `,"guard":`...), *req.Guard)
	}
	if req.Lease != nil {
		b = appendQuoted(append(b, `,"lease":`...), *req.Lease)
	}
	if req.Open {
		b = append(b, `,"open":true`...)
	}
	if req.IfVersion != nil {
		b = strconv.AppendUint(append(b, `,"if_version":`...), *req.IfVersion, 10)
	}
	b = appendStringField(b, `,"content_type":`, req.ContentType)
	if len(req.Value) > 0 {
		b = append(base64.StdEncoding.AppendEncode(append(b, `,"value_base64":"`...), req.Value), '"')
	}
	return append(b, "}\n"...)
}

// appendStringField appends prefix, such as `,"op":`, and then text as a JSON string. It appends nothing if text is
// empty.
func appendStringField(b []byte, prefix, text string) []byte {
	if text == "" {
		return b
	}
	return appendQuoted(append(b, prefix...), text)
}

// appendQuoted appends text as a JSON string. It uses encoding/json only if a character needs escaping.
func appendQuoted(b []byte, text string) []byte {
	for i := range len(text) {
		if c := text[i]; c < ' ' || c == '"' || c == '\\' {
			quoted, _ := json.Marshal(text) // any string can be encoded
			return append(b, quoted...)
		}
	}
	return append(append(append(b, '"'), text...), '"')
}

// parseAnswer parses one line from the node. It leaves the result of a success as raw JSON. The goroutine that waits
// for the answer decodes that, so that the stream's one reader need not decode all results.
func parseAnswer(line []byte) (wire.StreamAnswer, error) {
	// The fast path is for a success in the exact form {"id":N,"index":N,"result":{...}}.
	id, rest, hasID := cutNumber(line, `{"id":`)
	index, rest, hasIndex := cutNumber(rest, `,"index":`)
	result, hasResult := bytes.CutPrefix(rest, []byte(`,"result":`))
	if hasID && hasIndex && hasResult && id != 0 && bytes.HasSuffix(result, []byte("}}")) {
		// The last brace closes the line's object, and is not part of the result.
		return wire.StreamAnswer{ID: id, Index: index, Result: bytes.Clone(result[:len(result)-1])}, nil
	}
	var a wire.StreamAnswer
	err := json.Unmarshal(line, &a)
	// A valid line has either a problem (a refusal), or both a result and the id of its request.
	if err == nil && a.Problem == nil && (a.Result == nil || a.ID == 0) {
		err = errors.New("a line has neither a result nor a problem")
	}
	return a, err
}

// cutNumber parses prefix and an unsigned integer of up to 16 digits at the start of b, and returns the rest of b. ok
// is false if b does not begin that way.
func cutNumber(b []byte, prefix string) (n uint64, rest []byte, ok bool) {
	rest, ok = bytes.CutPrefix(b, []byte(prefix))
	digits := 0
	for ; digits < len(rest) && rest[digits] >= '0' && rest[digits] <= '9'; digits++ {
		n = 10*n + uint64(rest[digits]-'0')
	}
	return n, rest[digits:], ok && digits > 0 && digits <= 16
}
