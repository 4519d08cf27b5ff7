// Package yamlindent finds characters that look like spaces or like nothing, but are not. Editors insert tabs, and text
// from a web page often has no-break spaces. The parser's error then names another cause, or another line.
package yamlindent

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"go.yaml.in/yaml/v3"
)

// maxTabsTried bounds the work for a large file, which is parsed again for each line with a tab.
const maxTabsTried = 20

// Explain takes the error of reading a YAML text, and names a wrong indent or an invisible character that may have caused it.
// It never refuses a text that was read without an error. It quotes nothing, since the text may have secrets.
func Explain(text []byte, err error) error {
	if err == nil {
		return nil
	}
	lines := strings.SplitAfter(strings.TrimPrefix(string(text), "\uFEFF"), "\n")
	tabsTried := 0
	for i, line := range lines {
		indent := strings.TrimSuffix(line, strings.TrimLeftFunc(line, isBlank))
		if odd := []rune(strings.Trim(indent, " \t")); len(odd) > 0 {
			return wrongIndent(i, spaceName(odd[0]))
		}
		if strings.Contains(indent, "\t") && tabsTried < maxTabsTried {
			tabsTried++
			if tabMatters(lines, i) {
				return wrongIndent(i, "a tab")
			}
		}
	}
	return explainInvisible(strings.Join(lines, ""), err)
}

func wrongIndent(index int, with string) error {
	return fmt.Errorf("line %d is indented with %s, which YAML does not allow: use plain spaces", index+1, with)
}

func isBlank(r rune) bool { return r == '\t' || unicode.Is(unicode.Zs, r) }

func spaceName(r rune) string {
	if r == '\u00A0' {
		return "a no-break space (U+00A0)"
	}
	return fmt.Sprintf("a special space (%U)", r)
}

// tabMatters reports whether the parser stumbles over the tabs of a line. YAML allows some, such as between brackets.
func tabMatters(lines []string, index int) bool {
	before := syntaxError(lines)
	repaired := slices.Clone(lines)
	repaired[index] = strings.ReplaceAll(lines[index], "\t", "  ")
	return before != "" && syntaxError(repaired) != before
}

func syntaxError(lines []string) string {
	if err := yaml.Unmarshal([]byte(strings.Join(lines, "")), new(yaml.Node)); err != nil {
		return err.Error()
	}
	return ""
}
