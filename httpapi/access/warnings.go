package access

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"fencepost/internal/yamlindent"
)

// This file finds likely mistakes in a valid permissions file. They are warnings and not errors, because a file that
// an earlier release has accepted must still load, with the same meaning.
//
// p.file is the file's text and YAML syntax tree, or nil if the policy was not read from a file. Its method find
// returns a field as it was written. withLine and principalError add a field's line number to a warning.

// Warnings returns one warning for each thing in the policy that is valid, but probably a mistake.
func (p *Policy) Warnings() (warnings []error) {
	if p.file != nil {
		warnings = yamlindent.Warnings([]byte(p.file.text)) // about invisible characters
	}
	// The secret can't simply be trimmed: that would lock out nodes of older releases, which don't trim it.
	if strings.TrimSpace(p.NodeSecret) != p.NodeSecret {
		warnings = append(warnings, p.file.withLine(errors.New("node_secret begins or ends with white space, which is part of the secret: all nodes need the same"), "node_secret"))
	}
	if p.file != nil && p.file.moreDocuments {
		warnings = append(warnings, errors.New("the file has several YAML documents: all that follows the separator --- is ignored"))
	}
	for _, name := range slices.Sorted(maps.Keys(p.Principals)) {
		warnings = append(warnings, p.tokenWarnings(name)...)
		for _, a := range []Action{Read, Acquire, Write, Watch} {
			warnings = append(warnings, p.prefixWarnings(name, a)...)
		}
	}
	return warnings
}

// tokenWarnings returns the warnings about the auth tokens of the principal called name.
func (p *Policy) tokenWarnings(name string) (warnings []error) {
	principal := p.Principals[name]
	if Expired(principal.TokenExpires) {
		warnings = append(warnings, p.file.principalError(name, "token_expires", "its token expired at %s", principal.TokenExpires.Format(time.RFC3339)))
	}
	for _, t := range principal.tokenFields() {
		expiresField, hashField := t.name+"_expires", t.name+"_sha256"
		// Warn if the file has the field for the expiry, but without a value, and the auth token exists.
		if _, yamlValue := p.file.find("principals", name, expiresField); yamlValue != nil && t.expires.IsZero() && t.hash != "" {
			warnings = append(warnings, p.file.principalError(name, expiresField, "%s is empty, so the token never expires: give a time, or remove the line", expiresField))
		}
		if strings.EqualFold(t.hash, Hash("")) {
			warnings = append(warnings, p.file.principalError(name, hashField, "%s is the hash of an empty token: was a shell variable not set?", hashField))
		}
	}
	return warnings
}

// prefixWarnings returns the warnings about the prefixes that the principal called name has for action a.
func (p *Policy) prefixWarnings(name string, a Action) (warnings []error) {
	field := string(a)
	_, yamlValue := p.file.find("principals", name, field) // the field as written; nil if the file doesn't have it
	isNull := func(n *yaml.Node) bool { return n.Tag == "!!null" }
	// Warn if the field has no value, or one of its items has none. setAsList gives a YAML set the form of a list.
	if yamlValue != nil && (isNull(yamlValue) || slices.ContainsFunc(setAsList(yamlValue).Content, isNull)) {
		warnings = append(warnings, p.file.principalError(name, field, `%s has an empty value, which allows nothing: write [""] for all names, or [] for none`, a))
	}
	for _, prefix := range p.Principals[name].prefixes(a) {
		if yamlValue != nil && p.file.spansLines(yamlValue, prefix) {
			warnings = append(warnings, p.file.principalError(name, field, `%s %q is one prefix, though it is written on several lines: begin each line with "- ", or write [a/, b/]`, a, prefix))
		} else if err := ReviewPrefix(prefix); err != nil { // such as a * that is meant as a wildcard
			warnings = append(warnings, p.file.principalError(name, field, "%s %v", a, err))
		}
	}
	return warnings
}

// spansLines reports whether prefix, an item of list, was written on several lines. Its author probably meant one
// prefix on each line, but YAML joins the lines into one string, usually with spaces.
func (f *fileText) spansLines(list *yaml.Node, prefix string) bool {
	prefix = strings.TrimSpace(prefix)
	if strings.Contains(prefix, "\n") {
		return true
	}
	if !strings.Contains(prefix, " ") || strings.Contains(f.text, prefix) {
		return false
	}
	// The prefix has a space, but doesn't occur literally in the file. In a quoted string, an escape could explain
	// that. An unquoted one must have been joined from several lines. So look for an unquoted node with this value,
	// among the items, and in list itself, which may be a single prefix.
	return slices.ContainsFunc(append([]*yaml.Node{list}, list.Content...), func(n *yaml.Node) bool {
		return strings.TrimSpace(n.Value) == prefix && n.Style&(yaml.SingleQuotedStyle|yaml.DoubleQuotedStyle) == 0
	})
}
