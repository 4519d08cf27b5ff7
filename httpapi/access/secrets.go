package access

import (
	"crypto/rand"
	"slices"
)

// Two nodes can talk if they have any one secret in common. So a rotation has two steps: all nodes
// get the new secret beside the old one, and then all drop the old one.

// maxSecrets bounds how many secrets a running node accepts.
const maxSecrets = 4

// NewSecret makes a secret for nodes.
func NewSecret() string { return rand.Text() + rand.Text() }

// NodeSecrets are the secrets that a node accepts, oldest first. The caller must not change them.
func (p *Policy) NodeSecrets() []string {
	if p.secrets != nil {
		return p.secrets
	}
	return p.writtenSecrets()
}

// NodeSecrets are those of the policy in use.
func (s *Source) NodeSecrets() []string { return s.Policy().NodeSecrets() }

// writtenSecrets are those in the file, oldest first.
func (p *Policy) writtenSecrets() []string {
	if p.OldNodeSecret == "" {
		return []string{p.NodeSecret}
	}
	return []string{p.OldNodeSecret, p.NodeSecret}
}

// secretsAfter are the secrets to accept when p replaces a policy in a running node. If the file has
// none of those in use, the node keeps them: it would be cut off from nodes that lack the file.
func (p *Policy) secretsAfter(before *Policy) []string {
	written := p.writtenSecrets()
	switch {
	case before == nil:
		return written
	case slices.Equal(written, before.writtenSecrets()):
		return before.secrets
	case slices.ContainsFunc(written, func(s string) bool { return slices.Contains(before.secrets, s) }):
		return written
	}
	return slices.Concat(before.secrets[:min(len(before.secrets), maxSecrets-len(written))], written)
}

// keepsReplacedSecret says that a node accepts a secret which is not in its file any more.
func (p *Policy) keepsReplacedSecret() bool { return len(p.secrets) > len(p.writtenSecrets()) }

const replacedSecret = "node_secret was replaced without a rotation, so this node still accepts the previous one. " +
	"Give all nodes this file, and only then restart them one by one; or change it back, and use 'fencepost auth rotate-secret'. The rest of the file is in use"
