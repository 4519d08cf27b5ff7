// Package keyfile explains why a PEM file with a private key can't be used.
package keyfile

import (
	"encoding/pem"
	"errors"
	"strings"
)

// CheckUnencrypted returns an error with advice if the first private key in text has a passphrase.
// Go's own error for such a key is only "failed to parse private key".
func CheckUnencrypted(text []byte) error {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		// PKCS #8 has a block type for encrypted keys. The older forms have a header (RFC 1421).
		if block.Type == "ENCRYPTED PRIVATE KEY" || block.Headers["Proc-Type"] == "4,ENCRYPTED" {
			return errors.New("the key is encrypted with a passphrase: decrypt it with 'openssl pkey -in FILE -out NEW_FILE'")
		}
		if strings.HasSuffix(block.Type, "PRIVATE KEY") {
			break
		}
	}
	return nil
}
