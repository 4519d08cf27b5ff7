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

// explainInvisible takes a text that failed to load with err, and returns an error that names the first invisible
// character that changes the text's meaning. It finds that character by parsing the text with and without such
// characters. If none of them matters, it returns err. For example, a character in a comment doesn't matter, nor does a
// no-break space between words.
func explainInvisible(text string, err error) error {
	if !utf8.ValidString(text) {
		return explainEncoding(text, err)
	}
	if !strings.ContainsFunc(text, isInvisible) {
		return err
	}
	// A zero-width character may be surplus, or may stand in place of a space, so try both repairs. With the first
	// repair that yields valid YAML, look for a character that changes the document's structure.
	for _, zeroWidth := range []string{"", " "} {
		repair := func(text string) string { return withoutInvisible(text, zeroWidth) }
		if syntaxError([]string{repair(text)}) != "" {
			continue
		}
		if found := firstInvisibleThatMatters(text, repair, nodeStructure); found != "" {
			return fmt.Errorf("%s, which YAML does not take for a space: delete it, or type a plain space", found)
		}
		break
	}
	// No character changes the structure, or the text has a second mistake. Look for a character that changes a value.
	// It need not be the cause of err, so it is only mentioned after err.
	repair := func(text string) string { return withoutInvisible(text, "") }
	if found := firstInvisibleThatMatters(text, repair, nodeContents); found != "" {
		return fmt.Errorf("%w (%s)", err, found)
	}
	return err
}

// explainEncoding names the first line that is not UTF-8, because the parser doesn't.
func explainEncoding(text string, err error) error {
	if strings.HasPrefix(text, utf16LittleEndianBOM) || strings.HasPrefix(text, utf16BigEndianBOM) { // the parser reads UTF-16, too
		return err
	}
	lines := strings.Split(text, "\n")
	index := slices.IndexFunc(lines, func(line string) bool { return !utf8.ValidString(line) })
	if utf8.ValidString(strings.ReplaceAll(lines[index], "\xa0", " ")) {
		return fmt.Errorf("line %d has a no-break space (byte 0xA0), which is not UTF-8: type a plain space", index+1)
	}
	return fmt.Errorf("%w (line %d is not UTF-8)", err, index+1)
}

// firstInvisibleThatMatters finds the first invisible character that, if left unrepaired, changes how the text is
// parsed. describe selects what is compared of each YAML node. The result is a phrase such as "line 3 has …", or "" if
// no character matters. It uses binary search, because each try parses the whole text.
func firstInvisibleThatMatters(text string, repair func(string) string, describe func(*yaml.Node) string) string {
	var offsets []int
	for offset, r := range text {
		if isInvisible(r) {
			offsets = append(offsets, offset)
		}
	}
	repaired := describeNodes(repair(text), describe)
	first := sort.Search(len(offsets), func(i int) bool {
		_, size := utf8.DecodeRuneInString(text[offsets[i]:])
		end := offsets[i] + size
		// Leave the characters up to number i unrepaired, repair the rest, and compare with the fully repaired text.
		return describeNodes(text[:end]+repair(text[end:]), describe) != repaired
	})
	if first == len(offsets) {
		return ""
	}
	r, _ := utf8.DecodeRuneInString(text[offsets[first]:])
	line := 1 + strings.Count(text[:offsets[first]], "\n")
	return fmt.Sprintf("line %d has %s", line, invisibleName(r))
}

// describeNodes parses a text, and concatenates the results of describe for all YAML nodes, so that two texts can be
// compared. If the text doesn't parse, it returns the error's message.
func describeNodes(text string, describe func(*yaml.Node) string) string {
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

// nodeStructure describes a node for describeNodes by its kind and number of children, ignoring its value.
func nodeStructure(n *yaml.Node) string { return fmt.Sprintln(n.Kind, len(n.Content)) }

// nodeContents is like nodeStructure, but includes the node's value, with all kinds of spaces made plain.
// Zs is Unicode's category of spaces.
func nodeContents(n *yaml.Node) string {
	plainSpaces := func(r rune) rune {
		if unicode.Is(unicode.Zs, r) {
			return ' '
		}
		return r
	}
	return nodeStructure(n) + strings.Map(plainSpaces, n.Value) + "\n"
}

// withoutInvisible replaces invisible white space with plain spaces, and other invisible characters with zeroWidth.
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

// isInvisible reports whether r is a separator (Z), a control character (Cc), a format character (Cf), or another
// character that is not displayed. The ordinary space, tab and line ends don't count.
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
