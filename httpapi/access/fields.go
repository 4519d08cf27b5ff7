package access

import (
	"errors"
	"fmt"
	"io"
	"regexp"

	"go.yaml.in/yaml/v3"
)

// This file produces the error messages for a permissions file. They name the line and the field, but never quote a
// field's value, which may be a secret.

// A fileText is the source of a permissions file with its YAML syntax tree, in which errors and warnings look up
// their line numbers. A Policy that was not read from a file has a nil *fileText.
type fileText struct {
	text string
	top  *yaml.Node // the root of the first YAML document
	// principals finds a principal by its name, without a search through what may be thousands. Each value is a YAML
	// mapping with a single entry, that principal's, so that find can treat it like any other mapping.
	principals    map[string]*yaml.Node
	moreDocuments bool // whether further YAML documents follow, which are ignored
}

// parseText parses the source of a permissions file. It returns nil if text is empty, or is not valid YAML.
func parseText(text string) *fileText {
	d := newDecoder(text)
	var first, second yaml.Node
	if d.Decode(&first) != nil || len(first.Content) == 0 {
		return nil
	}
	err := d.Decode(&second)
	// There is a second document if the input has not ended, and what follows is either malformed or not empty. An
	// empty one, as after a trailing "---", doesn't count.
	moreDocuments := !errors.Is(err, io.EOF) && (err != nil || second.Content[0].Tag != "!!null")
	f := &fileText{text: text, top: first.Content[0], principals: map[string]*yaml.Node{}, moreDocuments: moreDocuments}
	_, principals := lookUp(f.top, "principals")
	// A mapping's Content alternates between keys and values.
	for i := 0; principals != nil && principals.Kind == yaml.MappingNode && i+1 < len(principals.Content); i += 2 {
		f.principals[principals.Content[i].Value] = &yaml.Node{Kind: yaml.MappingNode, Content: principals.Content[i : i+2]}
	}
	return f
}

// isEmpty reports whether the file has nothing but comments and document markers. Call it only for valid YAML.
func (f *fileText) isEmpty() bool {
	// Either there is no document at all, or the only document is an empty value.
	return f == nil || f.top.Kind == yaml.ScalarNode && f.top.Value == "" && !f.moreDocuments
}

// find looks up a nested field, such as "principals", "payroll", "read". It returns the line of the deepest field of
// path that exists, or 0 if none does. value is nil unless the whole path exists.
func (f *fileText) find(path ...string) (line int, value *yaml.Node) {
	if f == nil {
		return 0, nil
	}
	value = f.top
	// A shortcut for a path into a principal: begin at its entry in f.principals.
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

// lookUp returns the entry called name in a YAML mapping, with an alias resolved, or two nils if there is none.
func lookUp(mapping *yaml.Node, name string) (key, value *yaml.Node) {
	for i := 0; mapping.Kind == yaml.MappingNode && i+1 < len(mapping.Content); i += 2 {
		if mapping.Content[i].Value == name {
			return mapping.Content[i], resolved(mapping.Content[i+1])
		}
	}
	return nil, nil
}

// resolved returns the node that n refers to if n is a YAML alias, and otherwise n.
func resolved(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

// withLine prefixes err with the line number of the field at path, if that is known.
func (f *fileText) withLine(err error, path ...string) error {
	if line, _ := f.find(path...); line > 0 {
		return fmt.Errorf("line %d: %w", line, err)
	}
	return err
}

// principalError formats an error or a warning about a field of a principal, with its line number.
func (f *fileText) principalError(principal, field, format string, args ...any) error {
	return f.withLine(fmt.Errorf("principal %q: %s", principal, fmt.Sprintf(format, args...)), "principals", principal, field)
}

// explain replaces an error of the YAML decoder, which names Go types instead of the field, with one error for each
// invalid field. It quotes no value, because that may be a secret.
func (f *fileText) explain(decodeErr error) error {
	if f == nil { // the file is not valid YAML, so it has no fields to check
		return withoutValues(decodeErr)
	}
	// Check the top-level fields, and then those of each principal.
	errs := checkFields(f.top, "", checkTopField)
	_, principals := f.find("principals")
	for i := 0; principals != nil && principals.Kind == yaml.MappingNode && i+1 < len(principals.Content); i += 2 {
		if name := principals.Content[i]; name.Tag != "!!merge" { // YAML's merge key, "<<", is not a principal
			errs = append(errs, checkFields(resolved(principals.Content[i+1]), fmt.Sprintf("principal %q: ", withoutSecret(name.Value)), checkPrincipalField)...)
		}
	}
	if len(errs) == 0 { // the fault is of another kind, such as a duplicate field
		return withoutValues(decodeErr)
	}
	return errors.Join(errs...)
}

// checkFields returns an error for each field of mapping about which check complains. errPrefix names the principal
// that the fields belong to, and is empty at the top level.
func checkFields(mapping *yaml.Node, errPrefix string, check func(field string, value *yaml.Node) string) (errs []error) {
	if mapping.Kind != yaml.MappingNode && mapping.Tag != "!!null" {
		return []error{fmt.Errorf("line %d: %sexpected fields, each as 'name: value' on a line of its own", mapping.Line, errPrefix)}
	}
	for i := 0; i+1 < len(mapping.Content); i += 2 {
		key := mapping.Content[i]
		if complaint := check(key.Value, resolved(mapping.Content[i+1])); complaint != "" && key.Tag != "!!merge" {
			errs = append(errs, fmt.Errorf("line %d: %s%s %s", key.Line, errPrefix, withoutSecret(key.Value), complaint))
		}
	}
	return errs
}

// withoutSecret truncates a field's name after its first colon, equals sign or space: "node_secret:abc" becomes
// "node_secret:…". Where the space after the colon is missing like this, YAML takes the secret for a part of the name,
// and an error must not show it.
func withoutSecret(key string) string {
	return regexp.MustCompile(`(?s)([:=\s]).+`).ReplaceAllString(key, "$1…")
}

// checkTopField returns what is wrong with a top-level field, or "" if it is valid.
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

// checkPrincipalField returns what is wrong with a field of a principal, or "" if it is valid.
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

// unlessDecodes returns "" if value can be decoded as a T, and otherwise complaint.
func unlessDecodes[T any](value *yaml.Node, complaint string) string {
	if value.Decode(new(T)) == nil {
		return ""
	}
	return complaint
}
