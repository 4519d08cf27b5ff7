package yamlindent

import (
	"fmt"
	"slices"
	"sort"
	"strings"
	"unicode"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// explainInvisible names the first invisible character without which the text would mean something else.
// One in a comment, or a no-break space between words, changes nothing.
func explainInvisible(text string, err error) error {
	if !utf8.ValidString(text) {
		return explainEncoding(text, err)
	}
	if !strings.ContainsFunc(text, isInvisible) {
		return err
	}
	// A character without width may be surplus, or stand in place of a space.
	for _, zeroWidth := range []string{"", " "} {
		repair := func(text string) string { return withoutInvisible(text, zeroWidth) }
		if syntaxError([]string{repair(text)}) != "" {
			continue
		}
		if found := firstThatMatters(text, repair, structure); found != "" {
			return fmt.Errorf("%s, which YAML does not take for a space: delete it, or type a plain space", found)
		}
		break
	}
	// The character only changes a value, or the text has a second mistake. So the reader's error may have another cause.
	repair := func(text string) string { return withoutInvisible(text, "") }
	if found := firstThatMatters(text, repair, contents); found != "" {
		return fmt.Errorf("%w (%s)", err, found)
	}
	return err
}

// explainEncoding names the first line that is not UTF-8, because the parser doesn't.
func explainEncoding(text string, err error) error {
	if strings.HasPrefix(text, "\xff\xfe") || strings.HasPrefix(text, "\xfe\xff") { // the parser reads UTF-16, too
		return err
	}
	lines := strings.Split(text, "\n")
	index := slices.IndexFunc(lines, func(line string) bool { return !utf8.ValidString(line) })
	if utf8.ValidString(strings.ReplaceAll(lines[index], "\xa0", " ")) {
		return fmt.Errorf("line %d has a no-break space (byte 0xA0), which is not UTF-8: type a plain space", index+1)
	}
	return fmt.Errorf("%w (line %d is not UTF-8)", err, index+1)
}

// firstThatMatters describes the first character that changes the outline of the repaired text; "": none does.
// It bisects, because each try parses the whole text.
func firstThatMatters(text string, repair func(string) string, describe func(*yaml.Node) string) string {
	var offsets []int
	for offset, r := range text {
		if isInvisible(r) {
			offsets = append(offsets, offset)
		}
	}
	repaired := outline(repair(text), describe)
	first := sort.Search(len(offsets), func(i int) bool {
		_, size := utf8.DecodeRuneInString(text[offsets[i]:])
		end := offsets[i] + size
		return outline(text[:end]+repair(text[end:]), describe) != repaired
	})
	if first == len(offsets) {
		return ""
	}
	r, _ := utf8.DecodeRuneInString(text[offsets[first]:])
	line := 1 + strings.Count(text[:offsets[first]], "\n")
	return fmt.Sprintf("line %d has %s", line, invisibleName(r))
}

// outline describes each node of a text, or returns its syntax error.
func outline(text string, describe func(*yaml.Node) string) string {
	var doc yaml.Node
	if err := yaml.Unmarshal([]byte(text), &doc); err != nil {
		return err.Error()
	}
	var out strings.Builder
	var visit func(*yaml.Node)
	visit = func(n *yaml.Node) {
		out.WriteString(describe(n))
		for _, child := range n.Content {
			visit(child)
		}
	}
	visit(&doc)
	return out.String()
}

func structure(n *yaml.Node) string { return fmt.Sprintln(n.Kind, len(n.Content)) }

func contents(n *yaml.Node) string {
	plainSpaces := func(r rune) rune {
		if unicode.Is(unicode.Zs, r) {
			return ' '
		}
		return r
	}
	return structure(n) + strings.Map(plainSpaces, n.Value) + "\n"
}

func withoutInvisible(text, zeroWidth string) string {
	var out strings.Builder
	for _, r := range text {
		switch {
		case !isInvisible(r):
			out.WriteRune(r)
		case unicode.IsSpace(r):
			out.WriteByte(' ')
		default:
			out.WriteString(zeroWidth)
		}
	}
	return out.String()
}

func isInvisible(r rune) bool {
	return !strings.ContainsRune(" \t\r\n", r) &&
		unicode.In(r, unicode.Z, unicode.Cc, unicode.Cf, unicode.Variation_Selector, unicode.Other_Default_Ignorable_Code_Point)
}

func invisibleName(r rune) string {
	if unicode.Is(unicode.Zs, r) {
		return spaceName(r)
	}
	return fmt.Sprintf("an invisible character (%U)", r)
}
