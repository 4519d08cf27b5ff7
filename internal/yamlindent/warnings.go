package yamlindent

import (
	"encoding/binary"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"

	"go.yaml.in/yaml/v3"
)

// maxWarnings bounds the warnings about one file.
const maxWarnings = 10

// Warnings names the invisible characters that give a valid YAML text another meaning than an editor shows: those in
// names and values, and line ends that look like nothing. It quotes nothing, since the text may have secrets.
func Warnings(raw []byte) (all []error) {
	text := strings.TrimLeft(asUTF8(raw), "\uFEFF")
	if !strings.Contains(text, "\n") {
		text = strings.ReplaceAll(text, "\r", "\n") // editors show a carriage return as a line end if all lines end so
	}
	inValue := invisibleInValues(text)
	line := 1
	for offset, r := range text {
		var warning error
		switch {
		case r == '\n':
			line++
		case isHiddenLineEnd(r) || r == '\r' && isInsideLine(text[offset+1:]):
			warning = fmt.Errorf("line %d has %s that ends the line for YAML, even in a comment: delete it, or begin a new line", line, invisibleName(r))
		case inValue[offset]:
			warning = fmt.Errorf("line %d has %s in a name or value: delete it, unless it belongs there", line, invisibleName(r))
		}
		if warning == nil || slices.ContainsFunc(all, func(earlier error) bool { return earlier.Error() == warning.Error() }) {
			continue
		}
		if len(all) == maxWarnings {
			return append(all, fmt.Errorf("more invisible characters follow, from line %d on", line))
		}
		all = append(all, warning)
	}
	return all
}

func isHiddenLineEnd(r rune) bool { return r == '\u0085' || r == '\u2028' || r == '\u2029' }

// isInsideLine reports whether text follows a carriage return on the same line.
func isInsideLine(rest string) bool { return rest != "" && rest[0] != '\n' && rest[0] != '\r' }

// invisibleInValues returns the offsets of the invisible characters that are not in comments. To the parser they are
// letters. So it gets their offsets in their place, which tells them from characters that were written as escapes.
func invisibleInValues(text string) map[int]bool {
	const mark = "\uE000" // for private use
	if !strings.ContainsFunc(text, isInvisible) {
		return nil
	}
	var marked strings.Builder
	for offset, r := range text {
		if isInvisible(r) && !isHiddenLineEnd(r) {
			marked.WriteString(mark + strconv.Itoa(offset) + mark)
		} else {
			marked.WriteRune(r)
		}
	}
	values := outline(AsYAML11(marked.String()), func(n *yaml.Node) string { return n.Value + "\n" })
	offsets := make(map[int]bool)
	for _, match := range regexp.MustCompile(mark+`(\d+)`+mark).FindAllStringSubmatch(values, -1) {
		if offset, err := strconv.Atoi(match[1]); err == nil {
			offsets[offset] = true
		}
	}
	return offsets
}

// asUTF8 decodes UTF-16, which the parser reads if it has a byte order mark.
func asUTF8(raw []byte) string {
	var order binary.ByteOrder
	switch text := string(raw); {
	case strings.HasPrefix(text, "\xff\xfe"):
		order = binary.LittleEndian
	case strings.HasPrefix(text, "\xfe\xff"):
		order = binary.BigEndian
	default:
		return text
	}
	units := make([]uint16, len(raw)/2)
	for i := range units {
		units[i] = order.Uint16(raw[2*i:])
	}
	return string(utf16.Decode(units))
}
