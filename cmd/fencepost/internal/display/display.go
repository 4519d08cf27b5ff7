// Package display formats text for a terminal, so that what users have stored stays text.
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

// Printable is a text as a terminal may have it: what would move its cursor, change its
// title or the like is escaped as in Go. Lines and tabs stay.
func Printable(s string) string {
	if strings.IndexFunc(s, needsEscape) < 0 {
		return s
	}
	var b strings.Builder
	for len(s) > 0 {
		r, size := utf8.DecodeRuneInString(s)
		if needsEscape(r) {
			quoted := strconv.QuoteToASCII(s[:size])
			b.WriteString(quoted[1 : len(quoted)-1])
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

// Quoted quotes a text as one word for a POSIX shell. Characters that Printable would change
// become calls of printf.
func Quoted(s string) string {
	if s != "" && strings.Trim(s, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789@._/:-") == "" {
		return s
	}
	word := []byte("'")
	for len(s) > 0 {
		r, size := utf8.DecodeRuneInString(s)
		switch {
		case r == '\'':
			word = append(word, `'\''`...)
		case needsEscape(r):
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

// Bytes is a number of bytes for people.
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

// Millis is a duration in milliseconds for people.
func Millis(ms uint64) string { return (time.Duration(ms) * time.Millisecond).String() }

// Table prints rows in columns; the first row is the head.
func Table(to io.Writer, rows ...[]string) error {
	w := tabwriter.NewWriter(to, 0, 8, 2, ' ', 0)
	for _, row := range rows {
		fmt.Fprintln(w, Printable(strings.Join(row, "\t")))
	}
	return w.Flush()
}
