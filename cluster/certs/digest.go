package certs

import (
	"crypto/sha256"
	"encoding/hex"
)

// Digest returns a short checksum of the contents of a certificate file and a CA file. The command 'fencepost init
// push' copies such files to a node, and compares digests to see whether the node has loaded them.
func Digest(cert, ca []byte) string {
	certSum, caSum := sha256.Sum256(cert), sha256.Sum256(ca)
	sum := sha256.Sum256(append(certSum[:], caSum[:]...))
	return hex.EncodeToString(sum[:8])
}

// Digest returns the Digest of the loaded Files.Cert and Files.CA, which may differ from the files now on disk.
func (s *Source) Digest() string {
	raw := s.current.Load().raw
	return Digest(raw[certFile], raw[caFile])
}
