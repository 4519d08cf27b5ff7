package yamlindent

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

func TestWarningsNameWhatAnEditorDoesNotShow(t *testing.T) {
	const (
		inValue = " in a name or value: delete it, unless it belongs there"
		noBreak = " has a no-break space (U+00A0)" + inValue
		lineEnd = " that ends the line for YAML, even in a comment: delete it, or begin a new line"
	)
	for _, tt := range []struct{ name, text, want string }{
		{"after a value", "a: 1\nb: secret\u00a0\n", "line 2" + noBreak},
		{"no width", "a: b\u200b", "line 1 has an invisible character (U+200B)" + inValue},
		{"in a name", "a\u00ad: b\n", "line 1 has an invisible character (U+00AD)" + inValue},
		{"in quotes", "a: ['b\u00a0', \"c\u00a0\"]\n", "line 1" + noBreak},
		{"in a block", "a: |\n  b\n  c\u00a0\n", "line 3" + noBreak},
		{"before what looks like a comment", "a: b\u00a0# c\n", "line 1" + noBreak},
		{"in two lines", "# \u00a0\r\na: b\u00a0\r\nc: d\u00a0\r\n", "line 2" + noBreak + "\nline 3" + noBreak},
		{"a byte order mark in a value", "\ufeffa: b\ufeff\n", "line 1 has an invisible character (U+FEFF)" + inValue},
		{"after a directive", "%YAML 1.2\n---\na: b\u00a0\n", "line 3" + noBreak},
		{"UTF-16", "\xff\xfea\x00:\x00 \x00b\x00\xa0\x00", "line 1" + noBreak},
		{"UTF-16, big-endian", "\xfe\xff\x00a\x00:\x00 \x00b\x00\xa0", "line 1" + noBreak},
		{"a line separator", "a: 1\n# b\u2028c: 2\nd: e\u00a0\n", "line 2 has an invisible character (U+2028)" + lineEnd + "\nline 3" + noBreak},
		{"a paragraph separator", "# b\u2029c: 2\n", "line 1 has an invisible character (U+2029)" + lineEnd},
		{"a next line", "# b\u0085c: 2\n", "line 1 has an invisible character (U+0085)" + lineEnd},
		{"a carriage return", "a: 1\n# b\rc: 2\n", "line 2 has an invisible character (U+000D)" + lineEnd},

		{"in a comment", "# a\u00a0b\nc: d # \u200b\n", ""},
		{"in a comment, and as an escape", "a: \"b\\u00a0\" # \u00a0\n", ""},
		{"from Windows", "\ufeffa: 1\r\nb: 2\r\r\n", ""},
		{"only carriage returns", "a: 1\rb: 2\r", ""},
		{"a tab and letters", "a: b\tü\n", ""},
		{"empty", "", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if err := yaml.Unmarshal([]byte(AsYAML11(tt.text)), new(yaml.Node)); err != nil {
				t.Fatal(err)
			}
			got := ""
			if all := errors.Join(Warnings([]byte(tt.text))...); all != nil {
				got = all.Error()
			}
			if got != tt.want {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}

func TestWarningsHaveALimit(t *testing.T) {
	all := Warnings([]byte(strings.Repeat("- a\u00a0\n", 1000)))
	if len(all) != maxWarnings+1 || !strings.HasSuffix(all[maxWarnings].Error(), fmt.Sprintf("from line %d on", maxWarnings+1)) {
		t.Errorf("got %q", all)
	}
}

func TestExplainNamesAMarkdownFence(t *testing.T) {
	const other, fence = "another cause", " is the fence of a Markdown code block, which is not YAML: delete it"
	for text, want := range map[string]string{
		"```yaml\na: 1\n```\n":          "line 1" + fence,
		"\ufeff  ```\r\n  a: 1\r\n":     "line 1" + fence,
		"a: 1\n```":                     "line 2" + fence,
		"~~~yaml\na: 1\n~~~\n":          "line 1" + fence,
		"```\na: 1\nb: @\n```\n":        "line 1" + fence,
		"a: |\n  ```\n  b\n  ```\n":     other,
		"a: |\n  ```\n  b\n  ```\nc: @": other,
	} {
		if got := Explain([]byte(text), errors.New(other)); got.Error() != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}
