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

// What an earlier release has loaded keeps its meaning, so likely mistakes get a warning, not an error.

// Warnings lists what is valid in the policy, but probably a mistake.
func (p *Policy) Warnings() (all []error) {
	if p.file != nil {
		all = yamlindent.Warnings([]byte(p.file.text))
	}
	if strings.TrimSpace(p.NodeSecret) != p.NodeSecret { // trimming it would lock out nodes of older releases
		all = append(all, p.file.at(errors.New("node_secret begins or ends with white space, which is part of the secret: all nodes need the same"), "node_secret"))
	}
	if p.file != nil && p.file.more {
		all = append(all, errors.New("the file has several YAML documents: all that follows the separator --- is ignored"))
	}
	for _, name := range slices.Sorted(maps.Keys(p.Principals)) {
		all = append(all, p.tokenWarnings(name)...)
		for _, a := range []Action{Read, Acquire, Write, Watch} {
			all = append(all, p.prefixWarnings(name, a)...)
		}
	}
	return all
}

func (p *Policy) tokenWarnings(name string) (all []error) {
	one := p.Principals[name]
	if Expired(one.TokenExpires) {
		all = append(all, p.file.about(name, "token_expires", "its token expired at %s", one.TokenExpires.Format(time.RFC3339)))
	}
	for _, t := range one.tokenFields() {
		expires, hash := t.name+"_expires", t.name+"_sha256"
		if _, typed := p.file.find("principals", name, expires); typed != nil && t.expires.IsZero() && t.hash != "" {
			all = append(all, p.file.about(name, expires, "%s is empty, so the token never expires: give a time, or remove the line", expires))
		}
		if strings.EqualFold(t.hash, Hash("")) {
			all = append(all, p.file.about(name, hash, "%s is the hash of an empty token: was a shell variable not set?", hash))
		}
	}
	return all
}

func (p *Policy) prefixWarnings(name string, a Action) (all []error) {
	field := string(a)
	_, typed := p.file.find("principals", name, field)
	isNull := func(n *yaml.Node) bool { return n.Tag == "!!null" }
	if typed != nil && (isNull(typed) || slices.ContainsFunc(setAsList(typed).Content, isNull)) {
		all = append(all, p.file.about(name, field, `%s has an empty value, which allows nothing: write [""] for all names, or [] for none`, a))
	}
	for _, prefix := range p.Principals[name].prefixes(a) {
		if typed != nil && p.file.spansLines(typed, prefix) {
			all = append(all, p.file.about(name, field, `%s %q is one prefix, though it is written on several lines: begin each line with "- ", or write [a/, b/]`, a, prefix))
		} else if err := ReviewPrefix(prefix); err != nil {
			all = append(all, p.file.about(name, field, "%s %v", a, err))
		}
	}
	return all
}

// spansLines says whether a prefix in a list was typed on several lines. YAML joins those with spaces.
func (f *fileText) spansLines(list *yaml.Node, prefix string) bool {
	prefix = strings.TrimSpace(prefix)
	if strings.Contains(prefix, "\n") {
		return true
	}
	if !strings.Contains(prefix, " ") || strings.Contains(f.text, prefix) {
		return false
	}
	// In quotes, escapes can also make a prefix differ from its text.
	return slices.ContainsFunc(append([]*yaml.Node{list}, list.Content...), func(n *yaml.Node) bool {
		return strings.TrimSpace(n.Value) == prefix && n.Style&(yaml.SingleQuotedStyle|yaml.DoubleQuotedStyle) == 0
	})
}
