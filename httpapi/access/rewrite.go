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

const fileHeading = "# Who may use this cluster. Every node needs this file. 'fencepost auth --help' explains it.\n"

// rewrite returns the text of a file that says p, changing only the lines of secrets and principals
// that differ from old. It edits lines because the YAML encoder drops blank lines and
// moves comments. The parser checks the result. If editing lines is not enough (flow style,
// or an anchor that others use), the file is written anew, with its comments on top.
func rewrite(old string, p *Policy) (string, error) {
	fresh, err := encode(p)
	var doc yaml.Node
	var before, after Policy
	if err != nil || old == "" || yaml.Unmarshal([]byte(yamlindent.AsYAML11(old)), &doc) != nil || doc.Decode(&before) != nil {
		return fileHeading + fresh, err
	}
	text := strings.TrimSuffix(strings.ReplaceAll(old, "\r\n", "\n"), "\n") + "\n"
	names := slices.AppendSeq(slices.Collect(maps.Keys(before.Principals)), maps.Keys(p.Principals))
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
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
	d := newDecoder(text)
	d.KnownFields(true)
	if d.Decode(&after) == nil {
		if says, err := encode(&after); err == nil && says == fresh {
			return text, nil
		}
	}
	return strings.Join(append(comments(&doc), fresh), "\n"), nil
}

func encode(v any) (string, error) {
	var text strings.Builder
	e := yaml.NewEncoder(&text)
	e.SetIndent(2)
	err := errors.Join(e.Encode(v), e.Close())
	return text.String(), err
}

// setPrincipal adds, replaces or (with nil) removes one entry. It returns text unchanged
// if it can't.
func setPrincipal(text, name string, one *Principal) string {
	doc, lines := parseLines(text)
	entry, err := encode(map[string]*Principal{name: one})
	if err != nil || doc == nil {
		return text
	}
	head, all := field(doc.Content[0], "principals")
	if head == nil {
		return text + "principals:\n" + indent(entry, 2)
	}
	depth := head.Column + 1
	if len(all.Content) == 0 {
		lines[head.Line-1] = regexp.MustCompile(`^([^#:]*:) *(\{ *\}|null|~)`).ReplaceAllString(lines[head.Line-1], "$1")
	} else {
		depth = all.Content[0].Column - 1
		if all.Style&yaml.FlowStyle != 0 {
			return text
		}
	}
	key, _ := field(all, name)
	if key == nil {
		return strings.Join(slices.Insert(lines, blockEnd(lines, head), indent(entry, depth)), "")
	}
	from, to := key.Line-1, blockEnd(lines, key)
	if one == nil {
		return strings.Join(slices.Delete(lines, from, to), "")
	}
	entry = carryComments(lines[from:to], entry, comments(doc))
	return strings.Join(slices.Replace(lines, from, to, indent(entry, depth)), "")
}

// setSecret adds, replaces or (with "") removes a field beside node_secret. It returns text
// unchanged if it can't.
func setSecret(text, name, secret string) string {
	doc, lines := parseLines(text)
	entry, err := encode(map[string]string{name: secret})
	if err != nil || doc == nil {
		return text
	}
	key, _ := field(doc.Content[0], name)
	if first, _ := field(doc.Content[0], "node_secret"); key == nil && first != nil {
		return strings.Join(slices.Insert(lines, blockEnd(lines, first), indent(entry, first.Column-1)), "")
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

// parseLines returns nil unless the lines are those that the nodes of the document count.
func parseLines(text string) (doc *yaml.Node, lines []string) {
	doc = new(yaml.Node)
	if yaml.Unmarshal([]byte(yamlindent.AsYAML11(text)), doc) != nil || len(doc.Content) == 0 ||
		strings.ContainsAny(text, "\r\u0085\u2028\u2029") { // YAML counts these as line breaks
		return nil, nil
	}
	return doc, slices.Collect(strings.Lines(text))
}

func field(mapping *yaml.Node, name string) (key, value *yaml.Node) {
	for i := 0; i+1 < len(mapping.Content); i += 2 {
		if mapping.Content[i].Value == name {
			return mapping.Content[i], mapping.Content[i+1]
		}
	}
	return nil, nil
}

// blockEnd is the index after the last line of data that is indented below key.
func blockEnd(lines []string, key *yaml.Node) int {
	end := key.Line
	for i := end; i < len(lines); i++ {
		if data := strings.TrimSpace(lines[i]); data == "" || data[0] == '#' {
			continue
		}
		if !strings.HasPrefix(lines[i], strings.Repeat(" ", key.Column)) {
			break
		}
		end = i + 1
	}
	return end
}

func indent(text string, depth int) (indented string) {
	for line := range strings.Lines(text) {
		indented += strings.Repeat(" ", depth) + line
	}
	return indented
}

// carryComments moves the comments in the old lines of an entry to the same fields of the
// new one. Comments of fields that are gone get lines of their own.
func carryComments(old []string, entry string, known []string) string {
	lines := strings.Split(strings.TrimSuffix(entry, "\n"), "\n")
	pending := ""
	for _, line := range old {
		line = strings.TrimSpace(line)
		comment := ""
		for _, c := range known { // only the parser can tell a comment from a # in a string
			if strings.HasSuffix(line, c) && len(c) > len(comment) {
				comment = c
			}
		}
		name, _, _ := strings.Cut(line, ":")
		at := slices.IndexFunc(lines, func(l string) bool { return strings.HasPrefix(strings.TrimSpace(l), name+":") })
		if at >= 0 && line != comment {
			lines[at], pending = strings.TrimRight(pending+lines[at]+" "+comment, " "), ""
		} else if comment != "" {
			pending += "  " + comment + "\n"
		}
	}
	return strings.Join(lines, "\n") + "\n" + pending
}

// comments lists the comment lines in and below n.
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
