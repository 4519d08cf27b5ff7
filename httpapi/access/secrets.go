package access

import (
	"crypto/rand"
	"slices"
)

// This file decides which node secrets a node accepts and signs with. Two nodes can talk to each other if they have any
// secret in common. So a rotation has two steps: first all nodes get the new secret in addition to the old one, and
// then all drop the old one.
//
// Policy.secrets holds the secrets that a running node accepts. The node sets it to the result of secretsAfter whenever
// it loads the file. In a policy that no node uses, it is nil.

// maxSecrets bounds how many secrets a running node accepts.
const maxSecrets = 4

// NewSecret returns a random node secret.
func NewSecret() string { return rand.Text() + rand.Text() }

// NodeSecrets returns the secrets that a node with this policy accepts, oldest first. In a running node, they can
// include some that are no longer in the file: see secretsAfter. The caller must not modify the result.
func (p *Policy) NodeSecrets() []string {
	if p.secrets != nil {
		return p.secrets
	}
	return p.writtenSecrets()
}

// NodeSecrets returns the node secrets of the current policy.
func (s *Source) NodeSecrets() []string { return s.Policy().NodeSecrets() }

// writtenSecrets returns the node secrets that are in the file, oldest first.
func (p *Policy) writtenSecrets() []string {
	if p.OldNodeSecret == "" {
		return []string{p.NodeSecret}
	}
	return []string{p.OldNodeSecret, p.NodeSecret}
}

// secretsAfter returns the secrets to accept when p replaces the policy previous in a running node. previous is nil
// at the start.
//
// Normally those are the secrets in p's file. But if the file has none of the secrets in use, the secret was replaced
// without a rotation. The node then keeps its earlier secrets, too, up to maxSecrets in all. Otherwise it would be
// cut off from the nodes that don't have the new file yet.
func (p *Policy) secretsAfter(previous *Policy) []string {
	written := p.writtenSecrets()
	switch {
	case previous == nil:
		return written
	case slices.Equal(written, previous.writtenSecrets()): // the file's secrets have not changed
		return previous.secrets
	case slices.ContainsFunc(written, func(s string) bool { return slices.Contains(previous.secrets, s) }):
		return written // the file shares a secret with those in use, so this is a step of a rotation
	}
	// Keep as many of the earlier secrets as fit, beginning with the oldest, and add those of the file.
	return slices.Concat(previous.secrets[:min(len(previous.secrets), maxSecrets-len(written))], written)
}

// keepsReplacedSecret reports whether the node still accepts a secret that is no longer in its file.
func (p *Policy) keepsReplacedSecret() bool { return len(p.secrets) > len(p.writtenSecrets()) }

// replacedSecretMessage is shown to the operator while keepsReplacedSecret is true.
const replacedSecretMessage = "node_secret was replaced without a rotation, so this node still accepts the previous one. " +
	"Give all nodes this file, and only then restart them one by one; or change it back, and use 'fencepost auth rotate-secret'. The rest of the file is in use"
