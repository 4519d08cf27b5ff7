package setup

import (
	"bytes"
	"errors"
	"net"
	"path"
	"slices"

	"go.yaml.in/yaml/v3"

	"fencepost/cmd/fencepost/internal/options"
)

// When a node is added, its configuration files should have the settings that the operator has given all other nodes.
// This file copies those shared settings into the template from which a new file is created.
//
// The type settings wraps a YAML mapping, whose Content holds names and values alternately. Its method get returns an
// empty YAML node for a setting that is absent. "Key" here means the name of a setting.

// An inheritance holds what is needed to copy the shared settings into one new configuration file.
type inheritance struct {
	*plan            // reads files, and collects the planned writes (steps) and the warnings
	file    string   // the new file
	folders []string // the folders of the other nodes that have a file of the same name
}

// withSharedSettings returns the initial content of a configuration file: template, plus the settings on which all
// other nodes agree. It warns of each setting of another node that it does not copy. The admin's file inherits
// nothing.
func (p *plan) withSharedSettings(file, template string) ([]byte, error) {
	in := inheritance{plan: p, file: file}
	var others []settings // the top-level mappings of the other nodes' files
	for _, n := range p.Nodes {
		text, err := p.read(path.Join(n.folder(), path.Base(file)))
		if err != nil {
			return nil, err
		}
		var doc yaml.Node
		// Skip a missing file, such as the new node's own. Skip a damaged one, too: that is reported when its own
		// node's configuration is updated.
		if yaml.Unmarshal(text, &doc) == nil && len(doc.Content) > 0 {
			others = append(others, settings{Node: withoutAliases(doc.Content[0], maxSettingsDepth)})
			in.folders = append(in.folders, n.folder())
		}
	}
	if len(others) == 0 || path.Dir(file) == adminFolder {
		return []byte(template), nil
	}
	var doc yaml.Node
	if err := yaml.Unmarshal([]byte(template), &doc); err != nil {
		return nil, err
	}
	if err := in.merge(&settings{Node: doc.Content[0]}, others); err != nil {
		return nil, err
	}
	return encode(&doc)
}

// maxSettingsDepth is deeper than any valid file is nested. It stops the recursion for an alias that refers to
// itself.
const maxSettingsDepth = 6

// withoutAliases returns a copy of n, down to the given depth, in which each YAML alias is replaced by its value.
func withoutAliases(n *yaml.Node, depth int) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	plain := &yaml.Node{Kind: n.Kind, Style: n.Style, Tag: n.Tag, Value: n.Value, LineComment: n.LineComment}
	for i := 0; i < len(n.Content) && depth > 0; i++ {
		plain.Content = append(plain.Content, withoutAliases(n.Content[i], depth-1))
	}
	return plain
}

// merge copies the shared settings into own, which is a section of the new file. others holds the same section from
// each other node's file.
func (in inheritance) merge(own *settings, others []settings) (err error) {
	for _, key := range inheritableKeys(others) {
		var values []settings
		for _, other := range others {
			values = append(values, settings{Node: other.get(key)})
		}
		first := values[0].Node
		switch {
		case own.get(key).Kind == yaml.MappingNode: // a subsection, such as 'server'
			err = errors.Join(err, in.merge(&settings{Node: own.get(key)}, values))
		case slices.ContainsFunc(values, func(v settings) bool { return !sameValue(v.Node, first) }):
			in.warn("the other nodes differ in %s, so it is not carried over: check %s", key, in.path(in.file))
		case sameValue(own.get(key), first): // all nodes agree, and the template has this value already
		case in.flagHas(key, options.ListenAddress) && isMachineSpecific(first.Value):
			in.warn("each node needs its own %s, so it is not carried over: check %s", key, in.path(in.file))
		default:
			own.set(key, first)
			err = errors.Join(err, in.copyIfFileSetting(key, first.Value))
		}
	}
	return err
}

// inheritableKeys returns the names of the settings in all sections, in order of first appearance. It omits the
// settings that init manages itself.
func inheritableKeys(sections []settings) (keys []string) {
	managed := []string{"name", "http-addr", "raft-addr", "advertise-http", "advertise-raft", "peers", "expect", "endpoints"}
	for _, s := range sections {
		for i := 0; i+1 < len(s.Content); i += 2 {
			if key := s.Content[i].Value; !slices.Contains(managed, key) && !slices.Contains(keys, key) {
				keys = append(keys, key)
			}
		}
	}
	return keys
}

// sameValue reports whether two YAML values are equal. Like the server's flags, it ignores quoting and comments.
func sameValue(a, b *yaml.Node) bool {
	return a.Kind == b.Kind && a.Value == b.Value && slices.EqualFunc(a.Content, b.Content, sameValue)
}

// flagHas reports whether the command-line flag behind a setting has a trait, such as naming a file.
func (in inheritance) flagHas(key string, t options.Trait) bool {
	return in.program != nil && options.AnyHas(in.program, key, t)
}

// isMachineSpecific reports whether a listen address names one machine, so that another machine can't listen on it.
func isMachineSpecific(value string) bool {
	host, _, _ := net.SplitHostPort(value)
	n := Node{Host: host}
	return host != "" && !n.isLoopback() && !n.ip().IsUnspecified()
}

// copyIfFileSetting handles an inherited setting (key) whose value (name) may be a file that the new node's folder
// lacks. It copies a CA file, if the file lies directly in the other nodes' folders and is the same in all of them. For
// any other file it only warns: private keys, certificates and auth tokens identify a node, so the operator must
// provide them.
func (in inheritance) copyIfFileSetting(key, name string) error {
	if !in.flagHas(key, options.File) {
		return nil
	}
	target := path.Join(path.Dir(in.file), name)
	present, err := in.read(target)
	writesTarget := func(s step) bool { return s.name == target }
	if err != nil || present != nil || slices.ContainsFunc(in.steps, writesTarget) {
		return err
	}
	var contents [][]byte
	for _, folder := range in.folders {
		content, err := in.read(path.Join(folder, name))
		if err != nil {
			return err
		}
		contents = append(contents, content)
	}
	contents = slices.CompactFunc(contents, bytes.Equal)
	directlyInFolder := path.Base(name) == path.Clean(name)
	sameInAllFolders := len(contents) == 1 && contents[0] != nil
	if in.flagHas(key, options.CA) && directlyInFolder && sameInAllFolders {
		return in.planWrite(target, contents[0], publicFileMode)
	}
	in.warn("%s has %s: %s, as the other nodes do: give the new node that file", in.path(in.file), key, name)
	return nil
}
