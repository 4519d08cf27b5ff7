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

// Warnings returns warnings about invisible characters that make a valid YAML text mean something other than what an
// editor shows: characters in names and values, and invisible line ends. It never quotes the text, which may have
// secrets.
func Warnings(raw []byte) (all []error) {
	text := strings.TrimLeft(asUTF8(raw), utf8BOM)
	if !strings.Contains(text, "\n") {
		// In a text without line feeds, editors show carriage returns as ordinary line ends.
		text = strings.ReplaceAll(text, "\r", "\n")
	}
	inValue := invisibleInValues(text)
	line := 1
	for offset, r := range text {
		var warning error
		switch {
		case r == '\n':
			line++
		// YAML ends the line at these characters, and at a carriage return in the middle of a line.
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

// isHiddenLineEnd reports whether r is Unicode's next line, line separator or paragraph separator.
func isHiddenLineEnd(r rune) bool { return r == '\u0085' || r == '\u2028' || r == '\u2029' }

// isInsideLine takes the text after a carriage return, and reports whether the line continues there.
func isInsideLine(rest string) bool { return rest != "" && rest[0] != '\n' && rest[0] != '\r' }

// invisibleInValues returns the offsets of the invisible characters in names and values, as opposed to comments. It
// replaces each such character with a marker that holds its offset, parses the text, and collects the markers from the
// values. A character that was written as an escape gets no marker, and so is not reported.
func invisibleInValues(text string) map[int]bool {
	const mark = "\uE000" // a character from Unicode's private use area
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
	values := describeNodes(AsYAML11(marked.String()), func(n *yaml.Node) string { return n.Value + "\n" })
	offsets := make(map[int]bool)
	for _, match := range regexp.MustCompile(mark+`(\d+)`+mark).FindAllStringSubmatch(values, -1) {
		if offset, err := strconv.Atoi(match[1]); err == nil {
			offsets[offset] = true
		}
	}
	return offsets
}

// asUTF8 converts raw from UTF-16 if it starts with that encoding's byte order mark, as the parser does. It returns any
// other text unchanged.
func asUTF8(raw []byte) string {
	var order binary.ByteOrder
	switch text := string(raw); {
	case strings.HasPrefix(text, utf16LittleEndianBOM):
		order = binary.LittleEndian
	case strings.HasPrefix(text, utf16BigEndianBOM):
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
