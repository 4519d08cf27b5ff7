package yamlindent

import (
	"errors"
	"strings"
	"testing"
)

func TestExplainNamesTheLineWithAWrongIndent(t *testing.T) {
	other := errors.New("another cause")
	for text, want := range map[string]string{
		"a:\n\tb: 1\n\tc: 2\n":           "line 2 is indented with a tab",
		"a:\n  b: 1\n\tc: 2\n\td: 3\n":   "line 3 is indented with a tab",
		"a:\n  b: 1\n\t\tc: 2\n\t\td: 3": "line 3 is indented with a tab",
		"a:\r\n  b:\r\n  \t- 1\r\n":      "line 3 is indented with a tab",
		"a: [1,\n\t2]\nb:\n\tc: 1\n":     "line 4 is indented with a tab",
		"a:\n\u00a0\u00a0b: 1\n":         "line 2 is indented with a no-break space",
		"a:\n \u00a0b: 1\n":              "line 2 is indented with a no-break space",
		"a: 1\n\u00a0\nb: 2\n":           "line 2 is indented with a no-break space",
		"\ufeff\u00a0a: 1\n":             "line 1 is indented with a no-break space",
		"a:\n\u3000b: 1\n":               "line 2 is indented with a special space (U+3000)",
		"a: [1,\n\t2]\n":                 other.Error(),
		"a: [1,\n\t2]\nb: @\n":           other.Error(),
		"a:\tb\u00a0c # \t\n":            other.Error(),
		"":                               other.Error(),
	} {
		if got := Explain([]byte(text), other); got == nil || !strings.Contains(got.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, got, want)
		}
		if got := Explain([]byte(text), nil); got != nil {
			t.Errorf("%q was read without an error, and now has %v", text, got)
		}
	}
}
