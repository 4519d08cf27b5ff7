package fencing

import "strings"

// withoutComments puts a space in the place of each comment.
func withoutComments(text string, postgres bool) string {
	var result strings.Builder
	for text != "" {
		length, _ := nextToken(text, postgres)
		if isComment(text[:length]) {
			result.WriteByte(' ')
		} else {
			result.WriteString(text[:length])
		}
		text = text[length:]
	}
	return result.String()
}

// normalize returns the form of a text that testdata/sql/README.md describes.
func normalize(text string, postgres bool) string {
	var result strings.Builder
	for text != "" {
		length, isWord := nextToken(text, postgres)
		if isDigit(text[0]) {
			length = span(text, isDigit)
			isWord = true
		}
		token := text[:length]
		text = text[length:]
		switch {
		case token[0] <= ' ' || isComment(token):
			continue
		case token[0] == '"' || token[0] == '`':
			token = `"` + strings.Map(keepInName, token)
		case length > 1 && !isWord:
			token = "'"
		}
		result.WriteString(token)
		result.WriteByte(' ')
	}
	return strings.ToUpper(strings.ReplaceAll(result.String(), " . ", "."))
}

func isComment(token string) bool { return len(token) > 1 && strings.Contains("-/#", token[:1]) }

func keepInName(r rune) rune {
	if r < 0x80 && (isLetter(byte(r)) || isDigit(byte(r))) {
		return r
	}
	return -1
}
