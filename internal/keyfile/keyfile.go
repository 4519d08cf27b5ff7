// Package keyfile explains why a PEM file with a certificate or a private key can't be used.
package keyfile

import (
	"cmp"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"
)

// EncodingAdvice ends an error about a file without a PEM block. Windows PowerShell writes UTF-16 by default, and its
// UTF-8 begins with a byte order mark. Go's PEM parser reads neither.
const EncodingAdvice = "save the file as PEM, in UTF-8 without a byte order mark"

// ExplainPair takes the error of tls.X509KeyPair for cert and key. It returns an error with advice if it knows the
// cause, and otherwise err.
func ExplainPair(cert, key []byte, err error) error {
	certBlock, _ := pem.Decode(cert)
	keyBlock, _ := pem.Decode(key)
	if certBlock == nil || keyBlock == nil {
		return fmt.Errorf("%w: %s", err, EncodingAdvice)
	}
	return cmp.Or(CheckUnencrypted(key), err)
}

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
