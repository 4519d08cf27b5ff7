// Package yamlindent finds characters that look like spaces or like nothing, but are not. Editors insert tabs, and text
// from a web page often has no-break spaces. The parser's error then names another cause, or another line.
// If there is no error, the text may mean something else than its author sees.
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

// Explain takes the error of reading a YAML text, and names a Markdown fence, a wrong indent or an invisible character
// that may have caused it. It never refuses a text that was read without an error. It quotes nothing, since the text may have secrets.
func Explain(text []byte, err error) error {
	if err == nil {
		return nil
	}
	lines := strings.SplitAfter(strings.TrimPrefix(string(text), "\uFEFF"), "\n")
	if index := firstFence(lines); index >= 0 {
		return fmt.Errorf("line %d is the fence of a Markdown code block, which is not YAML: delete it", index+1)
	}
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

// firstFence returns the index of the first line that begins or ends a block of Markdown.
// It is -1 unless the parser stumbles over such lines, since they may be part of a value.
func firstFence(lines []string) int {
	first := slices.IndexFunc(lines, isFence)
	if first < 0 {
		return -1
	}
	repaired := slices.Clone(lines)
	for i, line := range lines {
		if isFence(line) {
			repaired[i] = "\n"
		}
	}
	if before := syntaxError(lines); before == "" || before == syntaxError(repaired) {
		return -1
	}
	return first
}

func isFence(line string) bool {
	line = strings.TrimSpace(line)
	return strings.HasPrefix(line, "```") || strings.HasPrefix(line, "~~~")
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
