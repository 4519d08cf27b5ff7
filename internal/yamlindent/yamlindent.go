// Package yamlindent explains YAML errors that are caused by characters that look like spaces or are invisible.
// Editors insert tabs, and text from a web page often has no-break spaces. The parser's error then names the wrong
// cause or line, or the text parses but means something other than what its author sees.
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

// The byte order marks with which a text may begin.
const (
	utf8BOM              = "\uFEFF"
	utf16LittleEndianBOM = "\xff\xfe"
	utf16BigEndianBOM    = "\xfe\xff"
)

// Explain takes the error from reading a YAML text, and returns a better one if a Markdown code fence (```), a wrong
// indent or an invisible character may be the cause. It returns nil if err is nil. It never quotes the text, which may
// have secrets.
func Explain(text []byte, err error) error {
	if err == nil {
		return nil
	}
	lines := strings.SplitAfter(strings.TrimPrefix(string(text), utf8BOM), "\n")
	if index := firstFence(lines); index >= 0 {
		return fmt.Errorf("line %d is the fence of a Markdown code block, which is not YAML: delete it", index+1)
	}
	tabsTried := 0
	for i, line := range lines {
		indent := strings.TrimSuffix(line, strings.TrimLeftFunc(line, isBlank))
		if fromSpecialSpace := []rune(strings.Trim(indent, " \t")); len(fromSpecialSpace) > 0 {
			return wrongIndent(i, spaceName(fromSpecialSpace[0]))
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

// firstFence returns the index of the first line that is a Markdown code fence, or -1. Such a line may also be part of
// a value, so it counts only if blanking all fences cures or changes a syntax error.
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

// isBlank reports whether r is a tab or any kind of space (Unicode's category Zs).
func isBlank(r rune) bool { return r == '\t' || unicode.Is(unicode.Zs, r) }

func spaceName(r rune) string {
	if r == '\u00A0' {
		return "a no-break space (U+00A0)"
	}
	return fmt.Sprintf("a special space (%U)", r)
}

// tabMatters reports whether replacing a line's tabs cures or changes a syntax error. YAML allows some tabs, such as
// between brackets.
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
