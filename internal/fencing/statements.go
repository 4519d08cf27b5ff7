package fencing

import (
	"iter"
	"strings"
)

// This file finds out whether a text of SQL would end the guarded transaction, after which statements would run
// unguarded. It has a small tokenizer for that, which the package's other checks use, too. A parameter named postgres
// selects PostgreSQL's syntax if true, and that of MariaDB and MySQL if false.

const (
	wordsKept = 5 // how many leading words of a statement are enough to tell its effect
	quotes    = "'\"`"
)

// An effect is what a text of SQL does to the transaction in which it runs.
type effect int

const (
	keepsTransaction  effect = iota
	mayEndTransaction        // only the server knows, as with a MySQL procedure
	endsTransaction          // ends the transaction, or begins a new one
)

// effectOf returns the effect of a text, judging by the first words of each statement. It only has to catch mistakes,
// not evasion: a program that wants to write unfenced can use the original pool.
func effectOf(text string, postgres bool) effect {
	if isPlainStatement(text) {
		return keepsTransaction
	}
	result := keepsTransaction
	for words := range leadingWords(text, postgres) {
		if result != keepsTransaction { // an earlier statement may have ended the transaction, so this one might run unguarded
			return endsTransaction
		}
		if postgres {
			result = postgresEffect(words)
		} else {
			result = mysqlEffect(words)
		}
	}
	// If the statements can't be told apart for sure, the effect is at least mayEndTransaction.
	if !postgres && isAmbiguous(text) {
		return max(result, mayEndTransaction)
	}
	return result
}

// isAmbiguous reports whether a text has both a semicolon and a backslash before a quote. MySQL's sql_mode decides
// whether that backslash escapes the quote, and so where the strings and the statements end.
func isAmbiguous(text string) bool {
	return strings.Contains(text, ";") && (strings.Contains(text, `\'`) || strings.Contains(text, `\"`))
}

// isPlainStatement reports whether a text is obviously a single SELECT, INSERT, UPDATE or DELETE. This fast path
// covers most of what ORMs send, without tokenizing it.
func isPlainStatement(text string) bool {
	verb, _, _ := strings.Cut(text, " ")
	switch verb {
	case "SELECT", "INSERT", "UPDATE", "DELETE", "select", "insert", "update", "delete":
		return !strings.Contains(text, ";")
	}
	return false
}

// postgresEffect returns the effect of one PostgreSQL statement. Only a few statements end a transaction, and a
// procedure can't do so inside BEGIN.
func postgresEffect(words []string) effect {
	switch words[0] {
	case "BEGIN", "START", "COMMIT", "END", "ABORT":
		return endsTransaction
	case "ROLLBACK":
		return rollbackEffect(words)
	case "PREPARE":
		// PREPARE TRANSACTION 'a' ends the transaction. words omits strings, so the third word is missing, or is the U
		// of a Unicode string U&'a'. With any other third word, the text prepares a statement that is named
		// "transaction".
		third := wordAt(words, 2)
		if wordAt(words, 1) == "TRANSACTION" && (third == "" || third == "U") {
			return endsTransaction
		}
	}
	return keepsTransaction
}

// mysqlEffect returns the effect of one MariaDB or MySQL statement. It lists the statements that keep the transaction,
// since most others commit implicitly. USE is deliberately not listed: after it, the connection would call the guard
// of another database.
func mysqlEffect(words []string) effect {
	second := wordAt(words, 1)
	switch words[0] {
	case "SELECT", "INSERT", "UPDATE", "DELETE", "REPLACE", "WITH", "VALUES", "TABLE", "DO",
		"SHOW", "EXPLAIN", "DESCRIBE", "DESC", "SAVEPOINT", "RELEASE", "PREPARE", "DEALLOCATE", "CHECKSUM":
		return keepsTransaction
	case "ROLLBACK":
		return rollbackEffect(words)
	case "CALL", "EXECUTE":
		return mayEndTransaction
	case "CREATE":
		if createsTemporaryTable(words) {
			return keepsTransaction
		}
	case "DROP":
		if second == "TEMPORARY" {
			return keepsTransaction
		}
	case "LOAD":
		if second == "DATA" || second == "XML" {
			return keepsTransaction
		}
	case "SET":
		// Switching autocommit on, SET PASSWORD and SET DEFAULT ROLE all commit implicitly.
		if maySetAutocommit(words) || second == "PASSWORD" || second == "DEFAULT" {
			return endsTransaction
		}
		if second == "STATEMENT" { // MariaDB's SET STATEMENT ... FOR can wrap any other statement
			return mayEndTransaction
		}
		return keepsTransaction
	}
	return endsTransaction
}

// createsTemporaryTable reports whether a CREATE makes a temporary table. A temporary sequence doesn't count, because
// its creation commits.
func createsTemporaryTable(words []string) bool {
	at := 1
	if wordAt(words, 1) == "OR" { // OR REPLACE
		at = 3
	}
	return wordAt(words, at) == "TEMPORARY" && wordAt(words, at+1) == "TABLE"
}

// maySetAutocommit reports whether a SET names the variable autocommit. In quotes, the word may be a mere value, so it
// then counts only before an equals sign.
func maySetAutocommit(words []string) bool {
	for i, word := range words {
		if word == "AUTOCOMMIT" || strings.Trim(word, quotes) == "AUTOCOMMIT" && wordAt(words, i+1) == "=" {
			return true
		}
	}
	return false
}

// rollbackEffect distinguishes ROLLBACK TO a savepoint from a rollback of the whole transaction.
func rollbackEffect(words []string) effect {
	if wordAt(words, 1) == "TO" || wordAt(words, 2) == "TO" {
		return keepsTransaction
	}
	return endsTransaction
}

func wordAt(words []string, i int) string {
	if i < len(words) {
		return words[i]
	}
	return ""
}

// leadingWords yields, for each statement of a text, its first wordsKept words in upper case. It skips comments and
// quoted text. For a SET it yields all words, and also the quoted texts and the signs @ and =.
func leadingWords(text string, postgres bool) iter.Seq[[]string] {
	return func(yield func([]string) bool) {
		var words []string
		for rest := text; rest != ""; {
			length, isWord := nextToken(rest, postgres)
			token := rest[:length]
			rest = rest[length:]
			inSet := wordAt(words, 0) == "SET"
			switch {
			case token == ";" && len(words) > 0:
				if !yield(words) {
					return
				}
				words = nil
			// Keep the first words of any statement. In a SET, keep every word, quoted text, @ and =.
			case isWord && len(words) < wordsKept, inSet && (isWord || strings.Contains(quotes+"@=", token[:1])):
				words = append(words, strings.ToUpper(token))
			}
		}
		if len(words) > 0 {
			yield(words)
		}
	}
}

// wordPairs yields each word of a text for PostgreSQL together with the previous word, which is "" for the first.
func wordPairs(text string) iter.Seq2[string, string] {
	return func(yield func(previous, word string) bool) {
		var previous string
		for rest := text; rest != ""; {
			length, isWord := nextToken(rest, true) // true: PostgreSQL's syntax
			word := rest[:length]
			rest = rest[length:]
			if !isWord {
				continue
			}
			if !yield(previous, word) {
				return
			}
			previous = word
		}
	}
}

// nextToken returns the length of the comment, quoted text, word or other byte with which text starts.
func nextToken(text string, postgres bool) (length int, isWord bool) {
	var commentOrQuoteLen int
	if postgres {
		commentOrQuoteLen = postgresCommentOrQuoteLen(text)
	} else {
		commentOrQuoteLen = mysqlCommentOrQuoteLen(text)
	}
	switch {
	case commentOrQuoteLen > 0:
		return commentOrQuoteLen, false
	case isLetter(text[0]):
		return prefixLen(text, func(c byte) bool { return isLetter(c) || isDigit(c) || c == '$' }), true
	}
	return 1, false
}

// postgresCommentOrQuoteLen returns the length of the comment or quoted text with which text starts, or 0.
// It assumes standard_conforming_strings, which is the default.
// With that setting, a backslash escapes nothing in an ordinary string: hence the false for quotedLen.
func postgresCommentOrQuoteLen(text string) int {
	switch {
	case text[0] == '\'' || text[0] == '"':
		return quotedLen(text, false)
	case strings.HasPrefix(text, "E'") || strings.HasPrefix(text, "e'"):
		return escapeStringLen(text)
	case strings.HasPrefix(text, "--"):
		return lineCommentLen(text)
	case strings.HasPrefix(text, "/*"):
		return nestedCommentLen(text)
	case text[0] == '$':
		return dollarQuotedLen(text)
	}
	return 0
}

// mysqlCommentOrQuoteLen is like postgresCommentOrQuoteLen, for MariaDB and MySQL. There, a backslash escapes the next
// character in a string, but not in a name in backquotes.
func mysqlCommentOrQuoteLen(text string) int {
	switch {
	case text[0] == '\'' || text[0] == '"':
		return quotedLen(text, true)
	case text[0] == '`':
		return quotedLen(text, false)
	// A line comment starts with #, or with -- before white space or the end of the text.
	case text[0] == '#' || strings.HasPrefix(text, "--") && (len(text) == 2 || text[2] <= ' '):
		return offsetAfter(text, 0, "\n")
	case strings.HasPrefix(text, "/*!") || strings.HasPrefix(text, "/*M!"): // the server runs their contents, so skip only the opening
		return offsetAfter(text, 0, "!")
	case strings.HasPrefix(text, "/*") && strings.Contains(text[2:], "*/"):
		return offsetAfter(text, 2, "*/")
	}
	return 0
}

// quotedLen returns the length of the quoted string or name with which text starts, including its quotes.
func quotedLen(text string, backslashEscapes bool) int {
	quote := text[0]
	for i := 1; i < len(text); i++ {
		switch {
		case text[i] == '\\' && backslashEscapes:
			i++
		case text[i] == quote && i+1 < len(text) && text[i+1] == quote: // a doubled quote stands for one quote
			i++
		case text[i] == quote:
			return i + 1
		}
	}
	return len(text)
}

// escapeStringLen returns the length of E'...' with the parts that continue it. PostgreSQL joins two strings
// if only white space and -- comments are between them, with at least one line break (quotecontinue in
// its scan.l). A backslash then escapes a quote in the later part too, although that part has no E.
func escapeStringLen(text string) int {
	end := 1 + quotedLen(text[1:], true)
	for {
		next := end + spaceAndLineCommentsLen(text[end:])
		if !strings.HasPrefix(text[next:], "'") || !strings.ContainsAny(text[end:next], "\n\r") {
			return end
		}
		end = next + quotedLen(text[next:], true)
	}
}

// spaceAndLineCommentsLen returns the length of the white space and -- comments with which text starts.
func spaceAndLineCommentsLen(text string) int {
	rest := text
	for {
		rest = strings.TrimLeft(rest, " \t\n\r\f\v")
		if !strings.HasPrefix(rest, "--") {
			return len(text) - len(rest)
		}
		rest = rest[lineCommentLen(rest):]
	}
}

// lineCommentLen returns the length of PostgreSQL's -- comment, without the line break.
func lineCommentLen(text string) int {
	return prefixLen(text, func(c byte) bool { return c != '\n' && c != '\r' })
}

// nestedCommentLen returns the length of the /* comment with which text starts. In PostgreSQL, such comments nest.
func nestedCommentLen(text string) int {
	depth := 0
	for i := 0; i+1 < len(text); i++ {
		switch text[i : i+2] {
		case "/*":
			depth++
			i++
		case "*/":
			depth--
			i++
		}
		if depth == 0 {
			return i + 1
		}
	}
	return len(text)
}

// dollarQuotedLen returns the length of $tag$...$tag$, or 0 for a parameter such as $1.
func dollarQuotedLen(text string) int {
	end := 1 + prefixLen(text[1:], func(c byte) bool { return isLetter(c) || isDigit(c) })
	if end == len(text) || text[end] != '$' || isDigit(text[1]) {
		return 0
	}
	return offsetAfter(text, end+1, text[:end+1])
}

// offsetAfter returns the offset just after the first delimiter in text[from:], or len(text) if there is none.
func offsetAfter(text string, from int, delimiter string) int {
	i := strings.Index(text[from:], delimiter)
	if i < 0 {
		return len(text)
	}
	return from + i + len(delimiter)
}

// prefixLen returns how many of the first bytes match.
func prefixLen(text string, matches func(byte) bool) int {
	for i := range len(text) {
		if !matches(text[i]) {
			return i
		}
	}
	return len(text)
}

func isLetter(c byte) bool {
	return 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || c == '_' || c >= 0x80
}

func isDigit(c byte) bool { return '0' <= c && c <= '9' }
