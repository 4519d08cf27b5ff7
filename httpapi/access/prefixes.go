package access

import (
	"fmt"
	"strings"

	"go.yaml.in/yaml/v3"
	"golang.org/x/text/unicode/norm"
)

// UnmarshalYAML reads a principal in which one prefix may stand for a list: "read: a/". It has this
// older signature because only then does the decoder go on refusing unknown fields.
func (p *Principal) UnmarshalYAML(decode func(any) error) error {
	var typed principal
	if err := decode(&typed); err != nil {
		return err
	}
	*p = Principal{
		TokenHash: strings.TrimSpace(typed.TokenHash), Certificate: strings.TrimRight(typed.Certificate, "\r\n"),
		Read: typed.Read, Acquire: typed.Acquire, Write: typed.Write, Watch: typed.Watch, Admin: typed.Admin, Backup: typed.Backup,
		TokenExpires: typed.TokenExpires.at.UTC(), OldTokenHash: strings.TrimSpace(typed.OldTokenHash), OldTokenExpires: typed.OldTokenExpires.at.UTC(),
	}
	return nil
}

// principal is a Principal as people write it.
type principal struct {
	TokenHash                   string `yaml:"token_sha256"`
	TokenExpires                expiry `yaml:"token_expires"`
	OldTokenHash                string `yaml:"old_token_sha256"`
	OldTokenExpires             expiry `yaml:"old_token_expires"`
	Certificate                 string
	Read, Acquire, Write, Watch prefixList
	Admin, Backup               bool
}

// prefixList is a list of prefixes, or a single one. The decoder takes null for no prefix.
type prefixList []string

func (l *prefixList) UnmarshalYAML(n *yaml.Node) error {
	if n.Kind != yaml.ScalarNode {
		return setAsList(n).Decode((*[]string)(l))
	}
	prefix := strings.TrimRight(n.Value, "\r\n")
	if prefix == "" || n.Tag == "!!bool" { // could mean all names, or none
		return fmt.Errorf(`line %d: %q is no prefix: write [""] for all names, or [] for none`, n.Line, n.Value)
	}
	*l = prefixList{prefix}
	return nil
}

// setAsList turns a YAML set into a list, and so it does with {}, which is PHP's empty array. It returns other nodes unchanged.
func setAsList(n *yaml.Node) *yaml.Node {
	if n.Kind != yaml.MappingNode || n.Tag != "!!set" && len(n.Content) > 0 {
		return n
	}
	list := &yaml.Node{Kind: yaml.SequenceNode}
	for i := 0; i+1 < len(n.Content); i += 2 {
		if n.Content[i+1].Tag != "!!null" {
			return n
		}
		list.Content = append(list.Content, n.Content[i])
	}
	return list
}

// ReviewPrefix says why a prefix of names probably does not mean what its author thinks; nil if
// there is no reason.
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

// ReviewName warns about a name that is not in Unicode NFC; nil if it is. Names are compared byte
// for byte, so two names that look alike would be two leases.
func ReviewName(name string) error {
	if norm.NFC.QuickSpanString(name) == len(name) || norm.NFC.IsNormalString(name) { // the first does not allocate
		return nil
	}
	return fmt.Errorf("%+q is not in Unicode NFC: it is another name than %+q, which looks the same", name, norm.NFC.String(name))
}
