package access

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"
)

// An Action is something that a permission allows.
type Action string

// The actions. All but Admin and Backup are allowed for names that begin with a prefix.
const (
	Read    Action = "read"    // leases and keys
	Acquire Action = "acquire" // leases: also renew and release
	Write   Action = "write"   // keys
	Watch   Action = "watch"   // the events of leases and keys
	Admin   Action = "admin"   // members, backups, and whatever else concerns the whole cluster
	Backup  Action = "backup"  // taking one, which admins may, too
)

// Actions are all of them.
func Actions() []Action { return []Action{Read, Acquire, Write, Watch, Admin, Backup} }

// A Principal is a person or a program that uses the cluster.
type Principal struct {
	// TokenHash is the SHA-256 of the bearer token, in hex.
	TokenHash string `yaml:"token_sha256,omitempty"`
	// TokenExpires is when the token stops working; zero: never.
	TokenExpires time.Time `yaml:"token_expires,omitempty"`
	// OldTokenHash is a second token, which works until a rotation is finished, or until OldTokenExpires.
	OldTokenHash    string    `yaml:"old_token_sha256,omitempty"`
	OldTokenExpires time.Time `yaml:"old_token_expires,omitempty"`
	// Certificate is the common name of the client certificate.
	Certificate string `yaml:"certificate,omitempty"`

	// Prefixes of names; "" is all of them.
	Read    []string `yaml:"read,omitempty,flow"`
	Acquire []string `yaml:"acquire,omitempty,flow"`
	Write   []string `yaml:"write,omitempty,flow"`
	Watch   []string `yaml:"watch,omitempty,flow"`
	Admin   bool     `yaml:"admin,omitempty"`
	Backup  bool     `yaml:"backup,omitempty"`
}

// prefixes are the names for which the principal may do something.
func (p *Principal) prefixes(a Action) []string {
	switch a {
	case Read:
		return p.Read
	case Acquire:
		return p.Acquire
	case Write:
		return p.Write
	case Watch:
		return p.Watch
	}
	return nil
}

// A tokenField is one of a principal's two tokens. The names of its fields in the file begin with name.
type tokenField struct {
	name, hash string
	expires    time.Time
}

func (p *Principal) tokenFields() []tokenField {
	return []tokenField{{"token", p.TokenHash, p.TokenExpires}, {"old_token", p.OldTokenHash, p.OldTokenExpires}}
}

// Policy is what the file says. It is not changed once it is in use.
type Policy struct {
	// NodeSecret is what nodes prove to each other that they belong together with.
	NodeSecret string `yaml:"node_secret"`
	// OldNodeSecret is accepted, too, until a rotation is finished.
	OldNodeSecret string                `yaml:"old_node_secret,omitempty"`
	Principals    map[string]*Principal `yaml:"principals"`

	// Whose they are, by the hash of the token and by the common name. validate sets them.
	tokens, certificates map[string]string
	secrets              []string  // that a running node accepts; a Source sets them
	file                 *fileText // that it was read from; nil: none
}

const (
	minSecret = 32  // characters of the secret of nodes
	maxName   = 128 // bytes of a principal's name
)

func (p *Policy) validate() error {
	var errs []error
	if len(p.NodeSecret) < minSecret {
		errs = append(errs, p.file.withLine(fmt.Errorf("node_secret must have at least %d characters", minSecret), "node_secret"))
	}
	if p.OldNodeSecret != "" && (len(p.OldNodeSecret) < minSecret || p.OldNodeSecret == p.NodeSecret) {
		errs = append(errs, p.file.withLine(fmt.Errorf("old_node_secret must have at least %d characters, and differ from node_secret", minSecret), "old_node_secret"))
	}
	p.tokens, p.certificates = map[string]string{}, map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(p.Principals)) {
		principal := p.Principals[name]
		report := func(field, format string, args ...any) {
			errs = append(errs, p.file.principalError(name, field, format, args...))
		}
		if err := checkName(name); err != nil {
			report("", "%v", err) // "": the error is about the principal itself, and not one of its fields
		}
		if principal == nil || principal.TokenHash == "" && principal.Certificate == "" {
			report("token_sha256", "token_sha256 or certificate is missing")
			continue
		}
		for _, t := range principal.tokenFields() {
			hashField, expiresField := t.name+"_sha256", t.name+"_expires"
			if b, err := hex.DecodeString(t.hash); t.hash != "" && (err != nil || len(b) != sha256.Size) {
				report(hashField, "%s must be 64 hexadecimal digits", hashField)
			}
			if t.hash == "" && !t.expires.IsZero() {
				report(expiresField, "%s needs %s", expiresField, hashField)
			}
			if other := register(p.tokens, strings.ToLower(t.hash), name); other != "" {
				report(hashField, "has the same token as %q", other)
			}
		}
		if other := register(p.certificates, principal.Certificate, name); other != "" {
			report("certificate", "has the same certificate as %q", other)
		}
	}
	return errors.Join(errs...)
}

// register records in owners that credential belongs to the principal called name. If it already belongs to a
// principal, register returns that principal's name instead. It ignores an empty credential.
func register(owners map[string]string, credential, name string) (other string) {
	if credential == "" {
		return ""
	}
	if other = owners[credential]; other == "" {
		owners[credential] = name
	}
	return other
}

// checkName takes what can stand in a header and in a line of the log.
func checkName(name string) error {
	if name == "" || len(name) > maxName || strings.ContainsFunc(name, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return fmt.Errorf("its name must have 1 to %d printable ASCII characters, without spaces", maxName)
	}
	return nil
}

// Allows says whether a principal may do something with a name, or with all names that begin
// with it.
func (p *Policy) Allows(principal string, a Action, name string) bool {
	entry := p.Principals[principal]
	if entry == nil {
		return false
	}
	if a == Admin || a == Backup {
		return entry.Admin || a == Backup && entry.Backup // an admin may take backups, too
	}
	return slices.ContainsFunc(entry.prefixes(a), func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

// Digest is short, and differs between files that say different things. It gives nothing away: the
// secret of the nodes is part of what it was made of.
func (p *Policy) Digest() string {
	text, err := yaml.Marshal(p) // in the order of names
	if err != nil {
		panic(err) // it has only text, times and lists
	}
	return Hash(string(text))[:8]
}

// ByCertificate is whose certificate has this common name; "": nobody's.
func (p *Policy) ByCertificate(commonName string) (principal string) {
	return p.certificates[commonName]
}
