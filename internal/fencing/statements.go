package fencing

import (
	"iter"
	"strings"
)

const (
	wordsKept = 5 // of a statement, which is enough to tell its effect
	quotes    = "'\"`"
)

// An effect is what a text of SQL does to the transaction in which it runs.
type effect int

const (
	keepsTransaction  effect = iota
	mayEndTransaction        // only the server knows, as with a MySQL procedure
	endsTransaction          // or begins one
)

// effectOf looks at the first words of each statement in a text. It guards against mistakes:
// a program that wants to write unfenced has the original pool.
func effectOf(text string, postgres bool) effect {
	if isPlainStatement(text) {
		return keepsTransaction
	}
	result := keepsTransaction
	for words := range statements(text, postgres) {
		if result != keepsTransaction { // this one might run after the transaction
			return endsTransaction
		}
		if postgres {
			result = postgresEffect(words)
		} else {
			result = mysqlEffect(words)
		}
	}
	if !postgres && isAmbiguous(text) {
		return max(result, mayEndTransaction)
	}
	return result
}

// isAmbiguous reports whether MySQL's sql_mode may decide where the strings end, and so where the statements do.
func isAmbiguous(text string) bool {
	return strings.Contains(text, ";") && (strings.Contains(text, `\'`) || strings.Contains(text, `\"`))
}

// isPlainStatement recognizes most of what ORMs send, without the cost of splitting it into words.
func isPlainStatement(text string) bool {
	verb, _, _ := strings.Cut(text, " ")
	switch verb {
	case "SELECT", "INSERT", "UPDATE", "DELETE", "select", "insert", "update", "delete":
		return !strings.Contains(text, ";")
	}
	return false
}

// postgresEffect knows the few statements that end a transaction. Procedures can't do so inside BEGIN.
func postgresEffect(words []string) effect {
	switch words[0] {
	case "BEGIN", "START", "COMMIT", "END", "ABORT":
		return endsTransaction
	case "ROLLBACK":
		return rollbackEffect(words)
	case "PREPARE":
		// A transaction's name is a string, such as 'a' or U&'a'. Other words make it a statement named "transaction".
		third := wordAt(words, 2)
		if wordAt(words, 1) == "TRANSACTION" && (third == "" || third == "U") {
			return endsTransaction
		}
	}
	return keepsTransaction
}

// mysqlEffect knows the statements that keep a transaction, since most others commit implicitly.
// It leaves out USE, after which the connection would call the guard of another database.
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
		if maySetAutocommit(words) || second == "PASSWORD" || second == "DEFAULT" {
			return endsTransaction
		}
		if second == "STATEMENT" { // MariaDB's SET STATEMENT ... FOR any other
			return mayEndTransaction
		}
		return keepsTransaction
	}
	return endsTransaction
}

// createsTemporaryTable is false for a temporary sequence, whose creation commits.
func createsTemporaryTable(words []string) bool {
	at := 1
	if wordAt(words, 1) == "OR" { // OR REPLACE
		at = 3
	}
	return wordAt(words, at) == "TEMPORARY" && wordAt(words, at+1) == "TABLE"
}

// maySetAutocommit looks for the variable's name. In quotes, it counts only on the left of an assignment.
func maySetAutocommit(words []string) bool {
	for i, word := range words {
		if word == "AUTOCOMMIT" || strings.Trim(word, quotes) == "AUTOCOMMIT" && wordAt(words, i+1) == "=" {
			return true
		}
	}
	return false
}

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

// statements yields the first words of each statement, in upper case. It skips comments and whatever is quoted.
// A SET has all its words, and also its quoted texts and the signs @ and =.
func statements(text string, postgres bool) iter.Seq[[]string] {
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
			case isWord && len(words) < wordsKept, inSet && (isWord || strings.Contains(quotes+"@=", token[:1])):
				words = append(words, strings.ToUpper(token))
			}
		}
		if len(words) > 0 {
			yield(words)
		}
	}
}

// wordPairs yields each word of a text for PostgreSQL, after the word that precedes it.
func wordPairs(text string) iter.Seq2[string, string] {
	return func(yield func(previous, word string) bool) {
		var previous string
		for rest := text; rest != ""; {
			length, isWord := nextToken(rest, true)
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
	var special int
	if postgres {
		special = postgresToken(text)
	} else {
		special = mysqlToken(text)
	}
	switch {
	case special > 0:
		return special, false
	case isLetter(text[0]):
		return span(text, func(c byte) bool { return isLetter(c) || isDigit(c) || c == '$' }), true
	}
	return 1, false
}

// postgresToken returns the length of the comment or quoted text with which text starts, or 0.
// It assumes standard_conforming_strings, which is the default.
func postgresToken(text string) int {
	switch {
	case text[0] == '\'' || text[0] == '"':
		return quoted(text, false)
	case strings.HasPrefix(text, "E'") || strings.HasPrefix(text, "e'"):
		return escapeString(text)
	case strings.HasPrefix(text, "--"):
		return lineComment(text)
	case strings.HasPrefix(text, "/*"):
		return nestedComment(text)
	case text[0] == '$':
		return dollarQuoted(text)
	}
	return 0
}

// mysqlToken is postgresToken for MariaDB and MySQL.
func mysqlToken(text string) int {
	switch {
	case text[0] == '\'' || text[0] == '"':
		return quoted(text, true)
	case text[0] == '`':
		return quoted(text, false)
	case text[0] == '#' || strings.HasPrefix(text, "--") && (len(text) == 2 || text[2] <= ' '):
		return through(text, 0, "\n")
	case strings.HasPrefix(text, "/*!") || strings.HasPrefix(text, "/*M!"): // the server runs what is in these
		return through(text, 0, "!")
	case strings.HasPrefix(text, "/*") && strings.Contains(text[2:], "*/"):
		return through(text, 2, "*/")
	}
	return 0
}

func quoted(text string, backslashEscapes bool) int {
	quote := text[0]
	for i := 1; i < len(text); i++ {
		switch {
		case text[i] == '\\' && backslashEscapes:
			i++
		case text[i] == quote && i+1 < len(text) && text[i+1] == quote:
			i++
		case text[i] == quote:
			return i + 1
		}
	}
	return len(text)
}

// escapeString returns the length of E'...' with the parts that continue it. PostgreSQL joins two strings
// if only white space and -- comments are between them, with at least one line break (quotecontinue in
// its scan.l). A backslash then escapes a quote in the later part too, although that part has no E.
func escapeString(text string) int {
	end := 1 + quoted(text[1:], true)
	for {
		next := end + spaceAndLineComments(text[end:])
		if !strings.HasPrefix(text[next:], "'") || !strings.ContainsAny(text[end:next], "\n\r") {
			return end
		}
		end = next + quoted(text[next:], true)
	}
}

// spaceAndLineComments returns the length of the white space and -- comments with which text starts.
func spaceAndLineComments(text string) int {
	rest := text
	for {
		rest = strings.TrimLeft(rest, " \t\n\r\f\v")
		if !strings.HasPrefix(rest, "--") {
			return len(text) - len(rest)
		}
		rest = rest[lineComment(rest):]
	}
}

// lineComment returns the length of PostgreSQL's -- comment, without the line break.
func lineComment(text string) int {
	return span(text, func(c byte) bool { return c != '\n' && c != '\r' })
}

func nestedComment(text string) int {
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

// dollarQuoted returns the length of $tag$...$tag$, or 0 for a parameter such as $1.
func dollarQuoted(text string) int {
	end := 1 + span(text[1:], func(c byte) bool { return isLetter(c) || isDigit(c) })
	if end == len(text) || text[end] != '$' || isDigit(text[1]) {
		return 0
	}
	return through(text, end+1, text[:end+1])
}

// through returns the length of text up to the end of the first delimiter after from, or all of it.
func through(text string, from int, delimiter string) int {
	i := strings.Index(text[from:], delimiter)
	if i < 0 {
		return len(text)
	}
	return from + i + len(delimiter)
}

// span returns how many of the first bytes match.
func span(text string, matches func(byte) bool) int {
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
