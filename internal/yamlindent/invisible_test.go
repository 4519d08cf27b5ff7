package yamlindent

import (
	"errors"
	"strings"
	"testing"
)

func TestExplainNamesAnInvisibleCharacterAndItsLine(t *testing.T) {
	const (
		other   = "another cause"
		noBreak = " has a no-break space (U+00A0)"
		cure    = ", which YAML does not take for a space: delete it, or type a plain space"
		note    = other + " ("
	)
	manyComments := strings.Repeat("# a\u00a0comment\n", 1000)
	for _, tt := range []struct{ name, text, want string }{
		{"after a colon", "a:\n  b:\u00a0secret\n  c: 2\n", "line 2" + noBreak + cure},
		{"in the last line", "a: 1\nb:\u00a02", "line 2" + noBreak + cure},
		{"in the only line", "a:\u00a01\n", "line 1" + noBreak + cure},
		{"after every colon", "a:\n  b:\u00a01\n  c:\u00a02\n", "line 2" + noBreak + cure},
		{"after a section", "a:\u00a0\r\n  b: 1\r\n", "line 1" + noBreak + cure},
		{"after a dash", "a:\n  -\u00a0b\n", "line 2" + noBreak + cure},
		{"before a list", "a: \u00a0[b, c]\n", "line 1" + noBreak + cure},
		{"after a quote", "a: 1\nb: 'c'\u00a0\n", "line 2" + noBreak + cure},
		{"after harmless ones", manyComments + "a: b\u00a0c\nd:\u00a01\n", "line 1002" + noBreak + cure},
		{"after a byte order mark", "\ufeffa: 1\nb:\u00a02\n", "line 2" + noBreak + cure},
		{"a narrow space", "a:\u202f1\nb: 2\n", "line 1 has a special space (U+202F)" + cure},
		{"no width, before the space", "a:\u200b 1\nb: 2\n", "line 1 has an invisible character (U+200B)" + cure},
		{"no width, in place of the space", "a:\u20601\nb: 2\n", "line 1 has an invisible character (U+2060)" + cure},
		{"no width, before an indent", "a:\n  b: 1\n\u200b  c: 2\n", "line 3 has an invisible character (U+200B)" + cure},
		{"a line separator", "a: 1 # b\u2028c\nd: 2\n", "line 1 has an invisible character (U+2028)" + cure},
		{"a control character", "a: 1\nb: \x1b2\n", "line 2 has an invisible character (U+001B)" + cure},

		{"before a colon", "a: 1\nb\u00a0: 2\n", note + "line 2" + noBreak + ")"},
		{"after a value", "a: 1\u00a0\n", note + "line 1" + noBreak + ")"},
		{"before a comment", "a: 1\u00a0# b\n", note + "line 1" + noBreak + ")"},
		{"in a name", "a: 1\nb\u00adc: 2\n", note + "line 2 has an invisible character (U+00AD))"},
		{"beside another mistake", "a:\u00a01\nb: 2\nc: @\n", note + "line 1" + noBreak + ")"},

		{"Latin-1", "a: 1\nb:\xa02\n", "line 2 has a no-break space (byte 0xA0), which is not UTF-8: type a plain space"},
		{"a letter in Latin-1", "a: 1\nb: \xe9\n", note + "line 2 is not UTF-8)"},

		{"in a comment", "a: 1 # b:\u00a0c\u200b\n", other},
		{"in quotes", "a: 'b:\u00a0c'\n", other},
		{"in a block", "a: |\n  b:\u00a0c\n", other},
		{"between words", "a: b\u00a0c\nd: @\n", other},
		{"UTF-16", "\xff\xfea\x00:\x00 \x001\x00", other},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if got := Explain([]byte(tt.text), errors.New(other)); got == nil || got.Error() != tt.want {
				t.Errorf("got %v, want %q", got, tt.want)
			}
			if got := Explain([]byte(tt.text), nil); got != nil {
				t.Errorf("it was read without an error, and now has %v", got)
			}
		})
	}
}
