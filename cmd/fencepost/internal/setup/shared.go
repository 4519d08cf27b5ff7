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

// An inheritance gives a node's new configuration file what the other nodes' files have in common.
type inheritance struct {
	*plan
	file    string
	folders []string // of the other nodes that have such a file
}

// withSharedSettings returns the first content of a configuration file. It warns of each setting
// of another node that it does not carry over.
func (p *plan) withSharedSettings(file, template string) ([]byte, error) {
	in := inheritance{plan: p, file: file}
	var others []settings
	for _, n := range p.Nodes {
		text, err := p.read(path.Join(n.folder(), path.Base(file)))
		if err != nil {
			return nil, err
		}
		var doc yaml.Node
		if yaml.Unmarshal(text, &doc) == nil && len(doc.Content) > 0 { // a damaged file fails in its own turn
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

// maxSettingsDepth is more than any valid file has. It ends an alias that refers to itself.
const maxSettingsDepth = 6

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

// merge carries one section over.
func (in inheritance) merge(own *settings, others []settings) (err error) {
	for _, key := range inheritableKeys(others) {
		var values []settings
		for _, other := range others {
			values = append(values, settings{Node: other.get(key)})
		}
		first := values[0].Node
		switch {
		case own.get(key).Kind == yaml.MappingNode:
			err = errors.Join(err, in.merge(&settings{Node: own.get(key)}, values))
		case slices.ContainsFunc(values, func(v settings) bool { return !sameValue(v.Node, first) }):
			in.warn("the other nodes differ in %s, so it is not carried over: check %s", key, in.path(in.file))
		case sameValue(own.get(key), first):
		case in.has(key, options.ListenAddress) && isMachineSpecific(first.Value):
			in.warn("each node needs its own %s, so it is not carried over: check %s", key, in.path(in.file))
		default:
			own.set(key, first)
			err = errors.Join(err, in.copyFile(key, first.Value))
		}
	}
	return err
}

// inheritableKeys lists the keys of all sections in their order, without those that init sets.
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

// sameValue ignores quotes and comments, as the flags do.
func sameValue(a, b *yaml.Node) bool {
	return a.Kind == b.Kind && a.Value == b.Value && slices.EqualFunc(a.Content, b.Content, sameValue)
}

// has reports whether the flag of a setting has a trait.
func (in inheritance) has(key string, t options.Trait) bool {
	return in.program != nil && options.AnyHas(in.program, key, t)
}

// isMachineSpecific reports whether a listen address names one machine, so that another machine can't listen on it.
func isMachineSpecific(value string) bool {
	host, _, _ := net.SplitHostPort(value)
	n := Node{Host: host}
	return host != "" && !n.isLoopback() && !n.ip().IsUnspecified()
}

// copyFile gives the new folder the CA file that a setting names, if all others have the same.
// Keys, certificates and tokens say who a node is, so they are left to the operator.
func (in inheritance) copyFile(key, name string) error {
	if !in.has(key, options.File) {
		return nil
	}
	target := path.Join(path.Dir(in.file), name)
	present, err := in.read(target)
	if err != nil || present != nil || slices.ContainsFunc(in.steps, func(s step) bool { return s.name == target }) {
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
	if in.has(key, options.CA) && path.Base(name) == path.Clean(name) && len(contents) == 1 && contents[0] != nil {
		return in.write(target, contents[0], publicFile)
	}
	in.warn("%s has %s: %s, as the other nodes do: give the new node that file", in.path(in.file), key, name)
	return nil
}
