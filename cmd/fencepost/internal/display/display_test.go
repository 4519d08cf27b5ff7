package display

import (
	"strings"
	"testing"
)

func TestWhatWouldControlATerminalIsEscaped(t *testing.T) {
	var table strings.Builder
	if err := Table(&table, []string{"A", "B"}, []string{"zwölf", "\x1b[2J\u202e\xff"}); err != nil {
		t.Fatal(err)
	}
	if got, want := table.String(), "A      B\nzwölf  "+`\x1b[2J\u202e\xff`+"\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestQuoted(t *testing.T) {
	for text, want := range map[string]string{"a/b": "a/b", "": "''", "a b": "'a b'", "it's": `'it'\''s'`, "\x1b": `''"$(printf '\033')"''`} {
		if got := Quoted(text); got != want {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}
