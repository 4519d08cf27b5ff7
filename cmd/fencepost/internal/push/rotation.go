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

// A rotation of the CAs has three steps: all members trust the new CA, then they get certificates from it, and then
// they drop the old CA. The node secret is rotated similarly: all members learn the new secret before any drops the
// old one.
//
// The folders may be several such steps ahead of the machines, and installing them as they are could cut a node off
// from the others. So this file decides which files each node can get now, and which old ones it must keep. The push
// repeats that decision in each round, until no node can get anything more.
//
// A "bundle" is a node's file of trusted CAs, for one port.

// A survey is what the push knows about all members at the start of a round.
type survey struct {
	confirmed []*node  // the nodes that use the files on their machines, or are stopped and will use them
	unknown   []string // the names of the other members, which may be using any files
	// apiCAIsNew is set if no machine trusted the API's new CA before this push. The clients then probably don't
	// trust it either, so the nodes keep their old API certificates until the next push.
	apiCAIsNew bool
}

// A step holds the files that a node can safely have after this round.
type step struct {
	files         map[string][]byte // by name; a file that is absent here stays as it is on the machine
	heldBackNotes []string          // messages that explain why files differs from the node's folder
}

// notKnownTo returns the sorted names of the members that are not known to meet a condition: the confirmed nodes that
// fail it, and all unknown members.
func (s *survey) notKnownTo(condition func(*node) bool) []string {
	names := slices.Clone(s.unknown)
	for _, n := range s.confirmed {
		if !condition(n) {
			names = append(names, n.Name)
		}
	}
	slices.Sort(names)
	return names
}

// nextStep starts from all files of the node's folder, and holds back those that are not safe yet.
func (s *survey) nextStep(n *node) step {
	next := step{files: maps.Clone(n.Files)}
	s.keepSecret(n, &next)
	for _, portName := range []string{"api", "raft"} {
		s.keepCertificate(n, portName, &next)
		s.keepCAs(n, portName, &next)
	}
	return next
}

// noteHeldBack adds a message that the node keeps something old (what) until the given members meet a condition
// (until).
func (next *step) noteHeldBack(what, until string, members []string) {
	next.heldBackNotes = append(next.heldBackNotes, "keeps "+what+" until every member "+until+"; waiting for "+strings.Join(members, ", "))
}

// keepCertificate makes a node keep its old certificate and private key until all members trust the CA of the new
// certificate. portName is "api" or "raft".
func (s *survey) keepCertificate(n *node, portName string, next *step) {
	cert := portName + ".crt"
	key := portName + ".key"
	bundle := portName + "-ca.crt"
	issuer := issuerOf(n.Files[cert], certificatesIn(n.Files[bundle])) // the CA that has signed the folder's certificate
	oldKey, hasKey := n.machine.files[key]
	// The machine has a certificate and a private key, and that key differs from the folder's.
	hasOldPair := n.onMachine(cert) != nil && hasKey && oldKey.checksum != setup.Checksum(n.Files[key])
	// There is nothing to hold back if the machine has no old pair, or if issuer has also signed its certificate.
	if !hasOldPair || issuerOf(n.onMachine(cert), []*x509.Certificate{issuer}) != nil {
		return
	}
	lacking := s.notKnownTo(func(m *node) bool { return slices.ContainsFunc(certificatesIn(m.onMachine(bundle)), issuer.Equal) })
	switch {
	case len(lacking) > 0:
		next.noteHeldBack("its old certificates", "trusts the new CAs", lacking)
	case portName == "api" && s.apiCAIsNew:
		next.heldBackNotes = append(next.heldBackNotes, "keeps its old API certificate, because the new CA has only just been installed: "+
			"give all clients the nodes' api-ca.crt, which has both CAs, and push again")
	default: // the new certificate is safe
		return
	}
	delete(next.files, cert)
	delete(next.files, key)
}

// keepCAs keeps the old CAs in a node's bundle (its file of trusted CAs) until every member has a certificate from a
// CA in the folder's bundle. Until then, the node gets a bundle with both the old and the new CAs.
func (s *survey) keepCAs(n *node, portName string, next *step) {
	bundle := portName + "-ca.crt"
	installed, wanted := certificatesIn(n.onMachine(bundle)), certificatesIn(n.Files[bundle])
	if dropped := without(installed, wanted); len(dropped) == 0 {
		return
	}
	lacking := s.notKnownTo(func(m *node) bool { return issuerOf(m.onMachine(portName+".crt"), wanted) != nil })
	if len(lacking) == 0 {
		return
	}
	next.noteHeldBack("the old CAs", "has certificates from the new ones", lacking)
	both := slices.Clone(n.onMachine(bundle))
	for _, ca := range without(wanted, installed) {
		both = append(both, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca.Raw})...)
	}
	next.files[bundle] = both
}

// keepSecret makes a node keep its old node secret until one of the folder's secrets is on all members. The rest of
// the permissions file is installed regardless, so that changes of principals, such as a revocation, never wait.
func (s *survey) keepSecret(n *node, next *step) {
	// installed lists the node secrets on the machine, oldest first, and wanted those in the folder. policy starts as
	// the folder's permissions, and is changed below into those to install.
	installed, policy := secretsIn(n.onMachine(permissionsFile)), parsePolicy(n.Files[permissionsFile])
	wanted := policy.NodeSecrets()
	lackingSecret := func(secret string) []string {
		return s.notKnownTo(func(m *node) bool { return slices.Contains(secretsIn(m.onMachine(permissionsFile)), secret) })
	}
	// A secret is shared if all members have it, and withdrawn if the folder no longer has it.
	shared := func(secret string) bool { return len(lackingSecret(secret)) == 0 }
	withdrawn := func(secret string) bool { return !slices.Contains(wanted, secret) }
	// The folder's file is safe if it withdraws none of the installed secrets, or if one of its secrets is shared.
	if !slices.ContainsFunc(installed, withdrawn) || slices.ContainsFunc(wanted, shared) {
		return
	}
	lacking := lackingSecret(policy.NodeSecret)
	// A permissions file holds at most two secrets, NodeSecret and OldNodeSecret. If an installed secret is shared, or
	// only one is installed, keep that one next to the new secret. Otherwise two are installed and neither is shared.
	// The node may then need both, so it keeps them and does not get the new one yet.
	if i := slices.IndexFunc(installed, shared); i >= 0 || len(installed) == 1 {
		policy.OldNodeSecret = installed[max(i, 0)] // i is -1 if the only installed secret is not shared
	} else {
		policy.OldNodeSecret, policy.NodeSecret = installed[0], installed[1]
	}
	next.noteHeldBack("the old node secret", "has the new one", lacking)
	// If the machine has these very permissions already, leave its file alone.
	if policy.Digest() == parsePolicy(n.onMachine(permissionsFile)).Digest() {
		delete(next.files, permissionsFile)
		return
	}
	text, _ := yaml.Marshal(policy) // can't fail: Digest has just marshalled the same policy
	next.files[permissionsFile] = append([]byte(keptSecretHeading), text...)
}

const keptSecretHeading = "# Written by 'fencepost init push', which keeps an old node secret here until every member has the new one.\n"
