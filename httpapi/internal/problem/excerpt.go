package problem

import (
	"encoding/json/jsontext"
	"strconv"
	"strings"
)

// MaxEcho is the usual limit for Excerpt: how many bytes of a client's string a refusal may quote. Every valid name
// fits, even percent-encoded in a path. A refusal quotes at most three such strings, so it stays below 8 KiB.
const MaxEcho = 2 << 10

// excerptBytes is how much Excerpt keeps of a string that is too long.
const excerptBytes = 100

// Excerpt prepares a client's string for being quoted in a refusal or a log line. It returns the whole string if that
// is within the limit, and otherwise its beginning, with a note about the cut. The limit applies to the string's
// length in JSON, where a control character takes up to six bytes.
func Excerpt(text string, limit int) string {
	// Keep a text that is no longer than its excerpt would be, or that fits the limit both raw and as JSON.
	if len(text) <= excerptBytes || len(text) <= limit && quotedLength(text) <= limit {
		return text
	}
	beginning := strings.ToValidUTF8(text[:excerptBytes], "") // the cut may have split a character
	return beginning + "...(cut from " + strconv.Itoa(len(text)) + " bytes)"
}

// quotedLength returns the length of text as a JSON string.
func quotedLength(text string) int {
	// The error only reports invalid UTF-8. AppendQuote replaces such bytes, as the encoder of answers does.
	quoted, _ := jsontext.AppendQuote(nil, text)
	return len(quoted)
}
