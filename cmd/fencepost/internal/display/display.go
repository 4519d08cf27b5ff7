// Package display formats the output of the subcommands: tables, sizes, times, events and histories. It escapes
// control characters, so that a name or value that somebody has stored can't send commands to the reader's terminal.
package display

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"
	"unicode/utf8"
)

// Printable returns s in a form that is safe to print on a terminal. Characters that could move the cursor, change
// the window's title or the like are escaped as in a Go string. Newlines and tabs are kept.
func Printable(s string) string {
	if strings.IndexFunc(s, needsEscape) < 0 {
		return s
	}
	var b strings.Builder
	for len(s) > 0 {
		r, size := utf8.DecodeRuneInString(s)
		if needsEscape(r) {
			quoted := strconv.QuoteToASCII(s[:size])
			b.WriteString(quoted[1 : len(quoted)-1]) // without the surrounding quotes
		} else {
			b.WriteString(s[:size])
		}
		s = s[size:]
	}
	return b.String()
}

// needsEscape reports whether r is invalid UTF-8, a control character other than newline and tab, or an invisible
// formatting character such as a change of text direction.
func needsEscape(r rune) bool {
	return r == utf8.RuneError || unicode.In(r, unicode.Cc, unicode.Cf) && r != '\n' && r != '\t'
}

// Quoted quotes s as one word for a POSIX shell, for advice that the user can paste. A character that Printable would
// escape is written as a $(printf …) substitution, so the word is safe to print and still yields s.
func Quoted(s string) string {
	// A word that has only these characters needs no quotes.
	if s != "" && strings.Trim(s, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789@._/:-") == "" {
		return s
	}
	word := []byte("'")
	for len(s) > 0 {
		r, size := utf8.DecodeRuneInString(s)
		switch {
		case r == '\'':
			word = append(word, `'\''`...) // closes the quotes, adds an escaped quote, and opens them again
		case needsEscape(r):
			// Close the quotes, add "$(printf '\ooo')" with each byte in octal, and open the quotes again.
			word = append(word, `'"$(printf '`...)
			for i := range size {
				word = fmt.Appendf(word, `\%03o`, s[i])
			}
			word = append(word, `')"'`...)
		default:
			word = append(word, s[:size]...)
		}
		s = s[size:]
	}
	return string(word) + "'"
}

// Bytes formats a size in human-readable form, rounded down, such as "12 KiB". It moves to the next unit only when
// the size is at least 10 of that unit.
func Bytes(n uint64) string {
	switch {
	case n < 10<<10:
		return fmt.Sprintf("%d bytes", n)
	case n < 10<<20:
		return fmt.Sprintf("%d KiB", n>>10)
	case n < 10<<30:
		return fmt.Sprintf("%d MiB", n>>20)
	}
	return fmt.Sprintf("%d GiB", n>>30)
}

// Millis formats a number of milliseconds as a duration, such as "1.5s".
func Millis(ms uint64) string { return (time.Duration(ms) * time.Millisecond).String() }

// Table prints rows in aligned columns, escaped by Printable. The first row is the header.
func Table(to io.Writer, rows ...[]string) error {
	w := tabwriter.NewWriter(to, 0, 8, 2, ' ', 0) // two spaces between columns
	for _, row := range rows {
		fmt.Fprintln(w, Printable(strings.Join(row, "\t")))
	}
	return w.Flush()
}
