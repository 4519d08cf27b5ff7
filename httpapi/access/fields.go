package access

import (
	"errors"
	"fmt"
	"io"
	"regexp"

	"go.yaml.in/yaml/v3"
)

// A fileText is a policy file as it was typed. It gives errors and warnings their lines.
// A nil fileText is that of a policy that was not read from a file.
type fileText struct {
	text       string
	top        *yaml.Node
	principals map[string]*yaml.Node // by name, a mapping with only that entry: there may be thousands
	more       bool                  // further YAML documents follow, which are ignored
}

// parseText returns nil if the text is empty, or no YAML.
func parseText(text string) *fileText {
	d := newDecoder(text)
	var first, second yaml.Node
	if d.Decode(&first) != nil || len(first.Content) == 0 {
		return nil
	}
	err := d.Decode(&second)
	more := !errors.Is(err, io.EOF) && (err != nil || second.Content[0].Tag != "!!null")
	f := &fileText{text: text, top: first.Content[0], principals: map[string]*yaml.Node{}, more: more}
	_, all := lookUp(f.top, "principals")
	for i := 0; all != nil && all.Kind == yaml.MappingNode && i+1 < len(all.Content); i += 2 {
		f.principals[all.Content[i].Value] = &yaml.Node{Kind: yaml.MappingNode, Content: all.Content[i : i+2]}
	}
	return f
}

// isEmpty reports whether a text that is YAML has nothing but comments and document markers.
func (f *fileText) isEmpty() bool {
	return f == nil || f.top.Kind == yaml.ScalarNode && f.top.Value == "" && !f.more
}

// find follows a path of keys. The line is that of the last key that exists, and the value is nil unless all do.
func (f *fileText) find(path ...string) (line int, value *yaml.Node) {
	if f == nil {
		return 0, nil
	}
	value = f.top
	if len(path) > 1 && path[0] == "principals" && f.principals[path[1]] != nil {
		value, path = f.principals[path[1]], path[1:]
	}
	for _, name := range path {
		var key *yaml.Node
		if key, value = lookUp(value, name); key == nil {
			return line, nil
		}
		line = key.Line
	}
	return line, value
}

func lookUp(mapping *yaml.Node, name string) (key, value *yaml.Node) {
	for i := 0; mapping.Kind == yaml.MappingNode && i+1 < len(mapping.Content); i += 2 {
		if mapping.Content[i].Value == name {
			return mapping.Content[i], resolved(mapping.Content[i+1])
		}
	}
	return nil, nil
}

func resolved(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

// at puts the line of a field in front of an error, if it is known.
func (f *fileText) at(err error, path ...string) error {
	if line, _ := f.find(path...); line > 0 {
		return fmt.Errorf("line %d: %w", line, err)
	}
	return err
}

// about is an error or a warning about a field of a principal.
func (f *fileText) about(principal, field, format string, args ...any) error {
	return f.at(fmt.Errorf("principal %q: %s", principal, fmt.Sprintf(format, args...)), "principals", principal, field)
}

// explain replaces an error of the decoder, which names Go's types and not the field. It quotes no
// value, since that may be a secret.
func (f *fileText) explain(decoding error) error {
	if f == nil {
		return withoutValues(decoding)
	}
	errs := checkFields(f.top, "", checkTopField)
	_, all := f.find("principals")
	for i := 0; all != nil && all.Kind == yaml.MappingNode && i+1 < len(all.Content); i += 2 {
		if name := all.Content[i]; name.Tag != "!!merge" {
			errs = append(errs, checkFields(resolved(all.Content[i+1]), fmt.Sprintf("principal %q: ", withoutSecret(name.Value)), checkPrincipalField)...)
		}
	}
	if len(errs) == 0 { // such as a key that stands twice
		return withoutValues(decoding)
	}
	return errors.Join(errs...)
}

func checkFields(mapping *yaml.Node, whose string, check func(field string, value *yaml.Node) string) (errs []error) {
	if mapping.Kind != yaml.MappingNode && mapping.Tag != "!!null" {
		return []error{fmt.Errorf("line %d: %sexpected fields, each as 'name: value' on a line of its own", mapping.Line, whose)}
	}
	for i := 0; i+1 < len(mapping.Content); i += 2 {
		key := mapping.Content[i]
		if wrong := check(key.Value, resolved(mapping.Content[i+1])); wrong != "" && key.Tag != "!!merge" {
			errs = append(errs, fmt.Errorf("line %d: %s%s %s", key.Line, whose, withoutSecret(key.Value), wrong))
		}
	}
	return errs
}

// withoutSecret cuts off the value that is part of a key if the space after the colon is missing.
func withoutSecret(key string) string {
	return regexp.MustCompile(`(?s)([:=\s]).+`).ReplaceAllString(key, "$1…")
}

// checkTopField and checkPrincipalField say what is wrong with a field; "": nothing.
func checkTopField(field string, value *yaml.Node) string {
	switch field {
	case "node_secret", "old_node_secret":
		return unlessDecodes[string](value, "must be one text: put it in quotes")
	case "principals":
		if value.Kind != yaml.MappingNode && value.Tag != "!!null" {
			return "must have each name as 'NAME:' on a line of its own, with its fields indented below it"
		}
		return ""
	}
	return "is an unknown field: the top level has node_secret, old_node_secret and principals"
}

func checkPrincipalField(field string, value *yaml.Node) string {
	switch field {
	case "token_sha256", "old_token_sha256", "certificate":
		return unlessDecodes[string](value, "must be one text")
	case "token_expires", "old_token_expires":
		return unlessDecodes[expiry](value, "must be a time such as 2030-01-31T18:00:00Z, or a date such as 2030-01-31. "+
			"A duration such as 90d works only with the flag --expires of 'fencepost auth'")
	case "read", "acquire", "write", "watch":
		return unlessDecodes[prefixList](value, `is no prefix, nor a list of them: write [a/, b/], or [""] for all names, or [] for none`)
	case "admin", "backup":
		return unlessDecodes[bool](value, "must be true or false")
	}
	return "is an unknown field: a principal has token_sha256, token_expires, old_token_sha256, old_token_expires, certificate, read, acquire, write, watch, admin and backup"
}

func unlessDecodes[T any](value *yaml.Node, wrong string) string {
	if value.Decode(new(T)) == nil {
		return ""
	}
	return wrong
}
