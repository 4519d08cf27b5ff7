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

// The actions. Admin and Backup apply to the whole cluster. The others are allowed for the names with given prefixes.
const (
	Read    Action = "read"    // read and list leases and keys
	Acquire Action = "acquire" // acquire, renew and release leases
	Write   Action = "write"   // change keys
	Watch   Action = "watch"   // watch the events of leases and keys
	Admin   Action = "admin"   // manage members, backups, and whatever else concerns the whole cluster
	Backup  Action = "backup"  // take a backup, which Admin allows, too
)

// Actions returns all actions.
func Actions() []Action { return []Action{Read, Acquire, Write, Watch, Admin, Backup} }

// A Principal is a person or a program that uses the cluster.
type Principal struct {
	// TokenHash is the SHA-256 of the auth token, in hex.
	TokenHash string `yaml:"token_sha256,omitempty"`
	// TokenExpires is when the auth token stops working. Zero means never.
	TokenExpires time.Time `yaml:"token_expires,omitempty"`
	// OldTokenHash is the hash of the previous auth token during a rotation. That token works until the rotation is
	// finished, or until OldTokenExpires.
	OldTokenHash    string    `yaml:"old_token_sha256,omitempty"`
	OldTokenExpires time.Time `yaml:"old_token_expires,omitempty"`
	// Certificate is the common name of the client certificate.
	Certificate string `yaml:"certificate,omitempty"`

	// For each action, the prefixes of the names on which it is allowed. The prefix "" matches all names.
	Read    []string `yaml:"read,omitempty,flow"`
	Acquire []string `yaml:"acquire,omitempty,flow"`
	Write   []string `yaml:"write,omitempty,flow"`
	Watch   []string `yaml:"watch,omitempty,flow"`
	Admin   bool     `yaml:"admin,omitempty"`
	Backup  bool     `yaml:"backup,omitempty"`
}

// prefixes returns the prefixes of the names on which the principal is allowed action a.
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

// A tokenField describes a principal's current or old auth token. name is "token" or "old_token": in the file, its
// fields are called name+"_sha256" and name+"_expires".
type tokenField struct {
	name, hash string
	expires    time.Time
}

func (p *Principal) tokenFields() []tokenField {
	return []tokenField{{"token", p.TokenHash, p.TokenExpires}, {"old_token", p.OldTokenHash, p.OldTokenExpires}}
}

// Policy is the content of a permissions file. It must not be modified once it is in use.
type Policy struct {
	// NodeSecret is the secret with which the cluster's nodes sign their requests to each other.
	NodeSecret string `yaml:"node_secret"`
	// OldNodeSecret is the previous secret during a rotation. It is accepted until the rotation is finished.
	OldNodeSecret string                `yaml:"old_node_secret,omitempty"`
	Principals    map[string]*Principal `yaml:"principals"`

	// validate builds these indexes of Principals. A certificate is found by its common name.
	nameByTokenHash, nameByCertificate map[string]string
	// secrets are the node secrets that a running node accepts, oldest first. A Source sets them. If the secret was
	// replaced without a rotation, they include earlier ones that are no longer in the file.
	secrets []string
	// file is the source text. Its methods withLine and principalError add a field's line number to an error. It is
	// nil if the policy was not read from a file; they then add none.
	file *fileText
}

const (
	minSecretLength       = 32
	maxPrincipalNameBytes = 128
)

// validate returns all errors in the policy, joined. It also builds p.nameByTokenHash and p.nameByCertificate.
func (p *Policy) validate() error {
	var errs []error
	if len(p.NodeSecret) < minSecretLength {
		errs = append(errs, p.file.withLine(fmt.Errorf("node_secret must have at least %d characters", minSecretLength), "node_secret"))
	}
	if p.OldNodeSecret != "" && (len(p.OldNodeSecret) < minSecretLength || p.OldNodeSecret == p.NodeSecret) {
		errs = append(errs, p.file.withLine(fmt.Errorf("old_node_secret must have at least %d characters, and differ from node_secret", minSecretLength), "old_node_secret"))
	}
	p.nameByTokenHash, p.nameByCertificate = map[string]string{}, map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(p.Principals)) {
		principal := p.Principals[name]
		report := func(field, format string, args ...any) {
			errs = append(errs, p.file.principalError(name, field, format, args...))
		}
		if err := checkName(name); err != nil {
			const noField = ""
			report(noField, "%v", err)
		}
		if principal == nil || principal.TokenHash == "" && principal.Certificate == "" {
			report("token_sha256", "token_sha256 or certificate is missing")
			continue
		}
		for _, t := range principal.tokenFields() {
			hashField, expiresField := t.name+"_sha256", t.name+"_expires"
			// A hash that is given must be a SHA-256 in hex.
			if b, err := hex.DecodeString(t.hash); t.hash != "" && (err != nil || len(b) != sha256.Size) {
				report(hashField, "%s must be 64 hexadecimal digits", hashField)
			}
			if t.hash == "" && !t.expires.IsZero() {
				report(expiresField, "%s needs %s", expiresField, hashField)
			}
			if other := register(p.nameByTokenHash, strings.ToLower(t.hash), name); other != "" {
				report(hashField, "has the same token as %q", other)
			}
		}
		if other := register(p.nameByCertificate, principal.Certificate, name); other != "" {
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

// checkName accepts only names of principals that are safe in an HTTP header and in a log line.
func checkName(name string) error {
	if name == "" || len(name) > maxPrincipalNameBytes || strings.ContainsFunc(name, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return fmt.Errorf("its name must have 1 to %d printable ASCII characters, without spaces", maxPrincipalNameBytes)
	}
	return nil
}

// Allows reports whether a principal is allowed action a on name. An action that is allowed on "jobs/" is also allowed
// on "jobs/nightly", so a caller can pass a prefix to ask about all names under it. For Admin and Backup, name is
// ignored.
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

// Digest returns a short hash of the policy, which shows whether two nodes have the same permissions. It reveals
// nothing about them, because the node secret is among the hashed data.
func (p *Policy) Digest() string {
	text, err := yaml.Marshal(p) // sorts the principals by name, so equal policies give equal text
	if err != nil {
		panic(err) // can't happen: a Policy has only types that YAML can encode
	}
	return Hash(string(text))[:8]
}

// ByCertificate returns the principal whose client certificate has this common name, or "" if there is none.
func (p *Policy) ByCertificate(commonName string) (principal string) {
	return p.nameByCertificate[commonName]
}
