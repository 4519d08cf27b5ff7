package fencing

import "strings"

// This file rewrites SQL token by token. A token is a comment, a quoted string or name, a word, or any other single
// byte. postgres selects PostgreSQL's syntax rather than MySQL's.

// withoutComments replaces each comment in a text of SQL with a space.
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

// normalize rewrites SQL so that regular expressions can match it: upper case, no comments, and one space after each
// word or sign, except around a dot. A string is replaced by one apostrophe. A quoted name keeps only an opening double
// quote. For example:
//
//	select "a b", t.c from t where d='x'
//	SELECT "AB , T.C FROM T WHERE D = '
func normalize(text string, postgres bool) string {
	var result strings.Builder
	for text != "" {
		length, isWord := nextToken(text, postgres)
		if isDigit(text[0]) { // keep a number together, as one word
			length = prefixLen(text, isDigit)
			isWord = true
		}
		token := text[:length]
		text = text[length:]
		switch {
		case token[0] <= ' ' || isComment(token): // white space or a comment
			continue
		case token[0] == '"' || token[0] == '`': // a quoted name
			token = `"` + strings.Map(keepInName, token)
		case length > 1 && !isWord: // the only other tokens of several bytes are strings
			token = "'"
		}
		result.WriteString(token)
		result.WriteByte(' ')
	}
	return strings.ToUpper(strings.ReplaceAll(result.String(), " . ", "."))
}

// isComment reports whether a token is a comment, which starts with -, / or #. These signs can also be operators, but
// then the token has only one byte.
func isComment(token string) bool { return len(token) > 1 && strings.Contains("-/#", token[:1]) }

// keepInName is a mapping for strings.Map that drops everything but ASCII letters, digits and underscores.
func keepInName(r rune) rune {
	if r < 0x80 && (isLetter(byte(r)) || isDigit(byte(r))) {
		return r
	}
	return -1
}
