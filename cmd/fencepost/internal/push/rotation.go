package push

import (
	"crypto/x509"
	"encoding/pem"
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"fencepost/cmd/fencepost/internal/setup"
)

// The folders may be several steps of a rotation ahead of the machines. This file decides how far
// each node can go now without losing contact with any member. The push repeats that until no node
// can go further.

// A survey is what is known about all members at one time.
type survey struct {
	confirmed []*node  // they use the files on their machines, or are stopped and will
	unknown   []string // the names of the other members
	// clientsFirst is set if no machine has trusted the API's new CA before this push. Then the
	// clients are not likely to either.
	clientsFirst bool
}

// A step is the files that a node can have now.
type step struct {
	files map[string][]byte
	held  []string // why they are not those of its folder
}

// lacking names the members of which something is not known to be true.
func (s *survey) lacking(has func(*node) bool) []string {
	names := slices.Clone(s.unknown)
	for _, n := range s.confirmed {
		if !has(n) {
			names = append(names, n.Name)
		}
	}
	slices.Sort(names)
	return names
}

func (s *survey) nextStep(n *node) step {
	next := step{files: maps.Clone(n.Files)}
	s.keepSecret(n, &next)
	for _, use := range []string{"api", "raft"} {
		s.keepCertificate(n, use, &next)
		s.keepCAs(n, use, &next)
	}
	return next
}

func (next *step) hold(what, until string, members []string) {
	next.held = append(next.held, "keeps "+what+" until every member "+until+"; waiting for "+strings.Join(members, ", "))
}

// keepCertificate keeps a certificate and its key until all members trust the CA of the new one.
func (s *survey) keepCertificate(n *node, use string, next *step) {
	cert := use + ".crt"
	key := use + ".key"
	bundle := use + "-ca.crt"
	issuer := issuerOf(n.Files[cert], certificatesIn(n.Files[bundle]))
	oldKey, hasKey := n.machine.files[key]
	hasOldPair := n.has(cert) != nil && hasKey && oldKey.checksum != setup.Checksum(n.Files[key])
	if !hasOldPair || issuerOf(n.has(cert), []*x509.Certificate{issuer}) != nil {
		return
	}
	lacking := s.lacking(func(m *node) bool { return slices.ContainsFunc(certificatesIn(m.has(bundle)), issuer.Equal) })
	switch {
	case len(lacking) > 0:
		next.hold("its old certificates", "trusts the new CAs", lacking)
	case use == "api" && s.clientsFirst:
		next.held = append(next.held, "keeps its old API certificate, because the new CA has only just been installed: "+
			"give all clients the nodes' api-ca.crt, which has both CAs, and push again")
	default:
		return
	}
	delete(next.files, cert)
	delete(next.files, key)
}

// keepCAs keeps CAs in a node's bundle until no member has a certificate that needs them.
func (s *survey) keepCAs(n *node, use string, next *step) {
	bundle := use + "-ca.crt"
	has, wanted := certificatesIn(n.has(bundle)), certificatesIn(n.Files[bundle])
	if len(without(has, wanted)) == 0 {
		return
	}
	lacking := s.lacking(func(m *node) bool { return issuerOf(m.has(use+".crt"), wanted) != nil })
	if len(lacking) == 0 {
		return
	}
	next.hold("the old CAs", "has certificates from the new ones", lacking)
	both := slices.Clone(n.has(bundle))
	for _, ca := range without(wanted, has) {
		both = append(both, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca.Raw})...)
	}
	next.files[bundle] = both
}

// keepSecret keeps a node's secret until all members share one of the folder's. Changes of
// principals, such as a revocation, never wait for that.
func (s *survey) keepSecret(n *node, next *step) {
	has, policy := secretsIn(n.has(permissionsFile)), parsePolicy(n.Files[permissionsFile])
	wanted := policy.NodeSecrets()
	lackingSecret := func(secret string) []string {
		return s.lacking(func(m *node) bool { return slices.Contains(secretsIn(m.has(permissionsFile)), secret) })
	}
	shared := func(secret string) bool { return len(lackingSecret(secret)) == 0 }
	withdrawn := func(secret string) bool { return !slices.Contains(wanted, secret) }
	if !slices.ContainsFunc(has, withdrawn) || slices.ContainsFunc(wanted, shared) {
		return
	}
	lacking := lackingSecret(policy.NodeSecret)
	// A file has room for two secrets. The new one can take the place of one that no member needs.
	if i := slices.IndexFunc(has, shared); i >= 0 || len(has) == 1 {
		policy.OldNodeSecret = has[max(i, 0)]
	} else {
		policy.OldNodeSecret, policy.NodeSecret = has[0], has[1]
	}
	next.hold("the old node secret", "has the new one", lacking)
	if policy.Digest() == parsePolicy(n.has(permissionsFile)).Digest() {
		delete(next.files, permissionsFile)
		return
	}
	text, _ := yaml.Marshal(policy) // Digest has just done the same
	next.files[permissionsFile] = append([]byte(keptSecretHeading), text...)
}

const keptSecretHeading = "# Written by 'fencepost init push', which keeps an old node secret here until every member has the new one.\n"
