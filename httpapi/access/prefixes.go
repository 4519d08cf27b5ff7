package access

import (
	"fmt"
	"strings"

	"go.yaml.in/yaml/v3"
	"golang.org/x/text/unicode/norm"
)

// This file decodes a principal and its lists of prefixes, accepting the ways in which people and YAML libraries
// write them. It also finds likely mistakes in prefixes and names.

// UnmarshalYAML decodes a principal, and accepts a single prefix in place of a list, as in "read: a/".
//
// The YAML library also offers a signature that takes a *yaml.Node. This method uses the older one, which takes a
// function, because the newer one would let unknown fields pass.
func (p *Principal) UnmarshalYAML(decode func(any) error) error {
	var raw principal
	if err := decode(&raw); err != nil {
		return err
	}
	*p = Principal{
		TokenHash: strings.TrimSpace(raw.TokenHash), Certificate: strings.TrimRight(raw.Certificate, "\r\n"),
		Read: raw.Read, Acquire: raw.Acquire, Write: raw.Write, Watch: raw.Watch, Admin: raw.Admin, Backup: raw.Backup,
		TokenExpires: raw.TokenExpires.at.UTC(), OldTokenHash: strings.TrimSpace(raw.OldTokenHash), OldTokenExpires: raw.OldTokenExpires.at.UTC(),
	}
	return nil
}

// principal mirrors Principal, with field types that accept more spellings. An expiry decodes any YAML timestamp into
// its field at.
type principal struct {
	TokenHash                   string `yaml:"token_sha256"`
	TokenExpires                expiry `yaml:"token_expires"`
	OldTokenHash                string `yaml:"old_token_sha256"`
	OldTokenExpires             expiry `yaml:"old_token_expires"`
	Certificate                 string
	Read, Acquire, Write, Watch prefixList
	Admin, Backup               bool
}

// prefixList is written as a list of prefixes, or as a single prefix. The decoder turns null into an empty list.
type prefixList []string

func (l *prefixList) UnmarshalYAML(n *yaml.Node) error {
	if n.Kind != yaml.ScalarNode {
		return setAsList(n).Decode((*[]string)(l))
	}
	prefix := strings.TrimRight(n.Value, "\r\n")
	// Refuse `read: ""`, which could mean all names or none, and a boolean such as `read: true`.
	if prefix == "" || n.Tag == "!!bool" {
		return fmt.Errorf(`line %d: %q is no prefix: write [""] for all names, or [] for none`, n.Line, n.Value)
	}
	*l = prefixList{prefix}
	return nil
}

// setAsList converts a YAML set to a list. It also converts {}, which is how PHP writes an empty array. It returns
// any other node unchanged.
func setAsList(n *yaml.Node) *yaml.Node {
	// Leave n alone if it is no mapping, or if it is an ordinary mapping (not a set) that has entries.
	if n.Kind != yaml.MappingNode || n.Tag != "!!set" && len(n.Content) > 0 {
		return n
	}
	list := &yaml.Node{Kind: yaml.SequenceNode}
	// A set is a mapping whose values are all null. Content alternates between keys and values.
	for i := 0; i+1 < len(n.Content); i += 2 {
		if n.Content[i+1].Tag != "!!null" {
			return n
		}
		list.Content = append(list.Content, n.Content[i])
	}
	return list
}

// ReviewPrefix returns a warning if a prefix of names probably doesn't mean what its author intended, and otherwise
// nil.
func ReviewPrefix(prefix string) error {
	switch before, _, star := strings.Cut(prefix, "*"); {
	case star:
		return fmt.Errorf("%q is taken literally, * is no wildcard: the prefix %q covers all names that begin with it", prefix, before)
	case strings.Contains(prefix, ",") || strings.Contains(prefix, "/ "):
		return fmt.Errorf("%q is taken literally, as one prefix: give each prefix separately", prefix)
	case strings.HasPrefix(prefix, "/"):
		return fmt.Errorf("%q matches nothing: no name begins with /", prefix)
	case strings.Contains(prefix, "//") || strings.HasPrefix(prefix, "./"):
		return fmt.Errorf(`%q matches nothing: no name has an empty or "." segment`, prefix)
	case strings.TrimSpace(prefix) != prefix:
		return fmt.Errorf("%q is taken literally, with the white space around it", prefix)
	}
	return ReviewName(prefix)
}

// ReviewName returns a warning if name is not in Unicode normalization form NFC, and otherwise nil. Names are
// compared byte for byte, so two spellings that look alike would be two different leases.
func ReviewName(name string) error {
	if norm.NFC.QuickSpanString(name) == len(name) || norm.NFC.IsNormalString(name) { // the first test doesn't allocate
		return nil
	}
	return fmt.Errorf("%+q is not in Unicode NFC: it is another name than %+q, which looks the same", name, norm.NFC.String(name))
}
