package access

import (
	"errors"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"fencepost/internal/yamlindent"
)

// This file produces the new text of a permissions file for Save. People edit that file by hand, too, so their
// comments and layout are preserved where possible.

const fileHeading = "# Who may use this cluster. Every node needs this file. 'fencepost auth --help' explains it.\n"

// rewrite returns the text of a permissions file with the policy p. old is the file's present text, or empty.
//
// It replaces only the lines of the secrets and principals that have changed, because encoding the whole file would
// drop blank lines and move comments. Such edits can go wrong, for example in YAML's flow style ({a: b}), or if they
// remove an anchor that other entries use. So rewrite parses the edited text, and compares it with p. If they differ,
// it encodes p from scratch, and puts all old comments on top.
func rewrite(old string, p *Policy) (string, error) {
	encoded, err := encode(p)
	var doc yaml.Node
	var before, after Policy
	// Parse the old text into a syntax tree (doc) and a policy (before). If it is empty or invalid, there is nothing to
	// preserve. AsYAML11 only changes the directive "%YAML 1.2", which the library would refuse.
	if err != nil || old == "" || yaml.Unmarshal([]byte(yamlindent.AsYAML11(old)), &doc) != nil || doc.Decode(&before) != nil {
		return fileHeading + encoded, err
	}
	// Edit a text with Unix line endings, and a final newline. Windows line endings are put back below.
	text := strings.TrimSuffix(strings.ReplaceAll(old, "\r\n", "\n"), "\n") + "\n"
	oldAndNewNames := slices.AppendSeq(slices.Collect(maps.Keys(before.Principals)), maps.Keys(p.Principals))
	slices.Sort(oldAndNewNames)
	for _, name := range slices.Compact(oldAndNewNames) {
		if !reflect.DeepEqual(before.Principals[name], p.Principals[name]) {
			text = setPrincipal(text, name, p.Principals[name])
		}
	}
	if before.NodeSecret != p.NodeSecret {
		text = setSecret(text, "node_secret", p.NodeSecret)
	}
	if before.OldNodeSecret != p.OldNodeSecret {
		text = setSecret(text, "old_node_secret", p.OldNodeSecret)
	}
	if strings.Contains(old, "\r\n") {
		text = strings.ReplaceAll(text, "\n", "\r\n")
	}
	// Use the edited text only if it decodes to the same policy as p.
	d := newDecoder(text)
	d.KnownFields(true)
	if d.Decode(&after) == nil {
		if reencoded, err := encode(&after); err == nil && reencoded == encoded {
			return text, nil
		}
	}
	return strings.Join(append(comments(&doc), encoded), "\n"), nil
}

// encode returns v as YAML, with an indent of two spaces.
func encode(v any) (string, error) {
	var text strings.Builder
	e := yaml.NewEncoder(&text)
	e.SetIndent(2)
	err := errors.Join(e.Encode(v), e.Close())
	return text.String(), err
}

// setPrincipal adds or replaces the entry of the principal called name, or removes it if principal is nil. If it
// can't, it returns text unchanged, which rewrite then notices.
func setPrincipal(text, name string, principal *Principal) string {
	doc, lines := parseLines(text)
	entry, err := encode(map[string]*Principal{name: principal})
	if err != nil || doc == nil {
		return text
	}
	// sectionKey is the word "principals" in the file, and section the mapping below it. doc.Content[0] is the file's
	// top-level mapping. The Line and Column of a node count from 1.
	sectionKey, section := field(doc.Content[0], "principals")
	if sectionKey == nil {
		return text + "principals:\n" + indent(entry, 2)
	}
	indentWidth := sectionKey.Column + 1 // two spaces more than that of "principals:"
	if len(section.Content) == 0 {
		// There are no principals yet. Remove an explicit empty value ({}, null or ~), so that an entry can follow.
		lines[sectionKey.Line-1] = regexp.MustCompile(`^([^#:]*:) *(\{ *\}|null|~)`).ReplaceAllString(lines[sectionKey.Line-1], "$1")
	} else {
		indentWidth = section.Content[0].Column - 1 // as the existing entries are indented
		if section.Style&yaml.FlowStyle != 0 {      // entries in braces can't be edited line by line
			return text
		}
	}
	key, _ := field(section, name)
	if key == nil { // a new principal goes at the end of the section
		return strings.Join(slices.Insert(lines, blockEnd(lines, sectionKey), indent(entry, indentWidth)), "")
	}
	from, to := key.Line-1, blockEnd(lines, key)
	if principal == nil {
		return strings.Join(slices.Delete(lines, from, to), "")
	}
	entry = carryComments(lines[from:to], entry, comments(doc))
	return strings.Join(slices.Replace(lines, from, to, indent(entry, indentWidth)), "")
}

// setSecret sets the top-level field called name, or removes it if secret is empty. A new field goes after
// node_secret. If setSecret can't do that, it returns text unchanged.
func setSecret(text, name, secret string) string {
	doc, lines := parseLines(text)
	entry, err := encode(map[string]string{name: secret})
	if err != nil || doc == nil {
		return text
	}
	key, _ := field(doc.Content[0], name)
	// If the field doesn't exist yet, insert it after node_secret, with the same indent.
	if nodeSecretKey, _ := field(doc.Content[0], "node_secret"); key == nil && nodeSecretKey != nil {
		return strings.Join(slices.Insert(lines, blockEnd(lines, nodeSecretKey), indent(entry, nodeSecretKey.Column-1)), "")
	} else if key == nil {
		return text
	}
	from, to := key.Line-1, blockEnd(lines, key)
	if secret == "" {
		return strings.Join(slices.Delete(lines, from, to), "")
	}
	entry = carryComments(lines[from:to], entry, comments(doc))
	return strings.Join(slices.Replace(lines, from, to, indent(entry, key.Column-1)), "")
}

// parseLines returns the syntax tree and the lines of text. It returns nils if text is empty or invalid, or if the
// tree's line numbers would not match the lines.
func parseLines(text string) (doc *yaml.Node, lines []string) {
	doc = new(yaml.Node)
	if yaml.Unmarshal([]byte(yamlindent.AsYAML11(text)), doc) != nil || len(doc.Content) == 0 ||
		strings.ContainsAny(text, "\r\u0085\u2028\u2029") { // line breaks to YAML, but not to strings.Lines
		return nil, nil
	}
	return doc, slices.Collect(strings.Lines(text))
}

// field returns the entry called name in a YAML mapping, or two nils. A mapping's Content alternates between keys and
// values. If the value is an alias, field doesn't resolve it.
func field(mapping *yaml.Node, name string) (key, value *yaml.Node) {
	for i := 0; i+1 < len(mapping.Content); i += 2 {
		if mapping.Content[i].Value == name {
			return mapping.Content[i], mapping.Content[i+1]
		}
	}
	return nil, nil
}

// blockEnd returns the index in lines just past the entry that begins with key. The entry includes the following
// lines that are indented deeper than key, but not trailing blank lines and comments.
func blockEnd(lines []string, key *yaml.Node) int {
	end := key.Line // lines count from 1, so this is the index of the line after the key's
	for i := end; i < len(lines); i++ {
		if data := strings.TrimSpace(lines[i]); data == "" || data[0] == '#' {
			continue
		}
		// Columns count from 1, so key.Column spaces are one more than the key's own indent.
		if !strings.HasPrefix(lines[i], strings.Repeat(" ", key.Column)) {
			break
		}
		end = i + 1
	}
	return end
}

func indent(text string, indentWidth int) (indented string) {
	for line := range strings.Lines(text) {
		indented += strings.Repeat(" ", indentWidth) + line
	}
	return indented
}

// carryComments returns entry, the new text of an entry, with the comments from its old lines. A comment stays beside
// or above its field. If that field no longer exists, the comment gets a line of its own. fileComments lists all
// comments that the parser has found in the file.
func carryComments(oldLines []string, entry string, fileComments []string) string {
	lines := strings.Split(strings.TrimSuffix(entry, "\n"), "\n")
	pendingComments := "" // to insert above the next field that still exists
	for _, line := range oldLines {
		line = strings.TrimSpace(line)
		comment := ""
		// Find the line's comment, if any. A # may also be part of a string, which only the parser knows. So look
		// among the comments that the parser has found, and take the longest with which this line ends.
		for _, c := range fileComments {
			if strings.HasSuffix(line, c) && len(c) > len(comment) {
				comment = c
			}
		}
		name, _, _ := strings.Cut(line, ":")
		newIndex := slices.IndexFunc(lines, func(l string) bool { return strings.HasPrefix(strings.TrimSpace(l), name+":") })
		if newIndex >= 0 && line != comment { // the line has a field that is also in the new entry
			// Put the pending comments above the field's new line, and this line's comment behind it.
			lines[newIndex], pendingComments = strings.TrimRight(pendingComments+lines[newIndex]+" "+comment, " "), ""
		} else if comment != "" {
			pendingComments += "  " + comment + "\n"
		}
	}
	return strings.Join(lines, "\n") + "\n" + pendingComments
}

// comments returns the lines of all comments on n and its descendants.
func comments(n *yaml.Node) (all []string) {
	add := func(text string) {
		for line := range strings.Lines(text) {
			if line = strings.TrimSpace(line); line != "" {
				all = append(all, line)
			}
		}
	}
	add(n.HeadComment)
	add(n.LineComment)
	for _, child := range n.Content {
		all = append(all, comments(child)...)
	}
	add(n.FootComment)
	return all
}
