package setup

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"path"
	"slices"
	"time"

	"fencepost/internal/keyfile"
)

// This file creates the CAs, and the nodes' private keys and certificates. Its functions read from the disk, but only
// plan their writes (see changes.go). Each node has two sets of TLS files, one for each of its ports. The port's name,
// "api" or "raft", is also the base name of those files.
//
// CAs are numbered from 1, and each number has one CA for each port.

const (
	caFolder = "ca"
	// CAValidFor is how long a CA is valid. No certificate is valid for longer than its CA.
	CAValidFor = 3650 * 24 * time.Hour
	// backdate makes a certificate valid on machines whose clocks are behind.
	backdate = 24 * time.Hour
)

// A portCAs holds the CAs of one port. The two ports have separate CAs, so that a certificate for the API never gives
// access to Raft.
type portCAs struct {
	portName string            // "api" or "raft"
	bundle   []byte            // the certificates of all trusted CAs, as PEM
	issuer   *x509.Certificate // the CA that signs new certificates
	key      crypto.Signer     // the issuer's private key; nil until it is needed, which most subcommands never do
}

func (t *portCAs) bundleFile() string { return t.portName + "-ca.crt" }

// caFile returns the path of a CA's files, without the extension .key or .crt.
func caFile(portName string, number int) string {
	return fmt.Sprintf("%s/%s-%d", caFolder, portName, number)
}

// loadPortCAs reads the trusted CAs of one port. If this subcommand adds a CA, loadPortCAs creates it. Any other
// missing CA is an error.
func (p *plan) loadPortCAs(portName string) (*portCAs, error) {
	t := &portCAs{portName: portName}
	for _, number := range p.TrustedCAs {
		file := caFile(portName, number)
		cert, err := p.readCertificate(file + ".crt")
		var key crypto.Signer
		switch {
		case err != nil:
			return nil, err
		case cert == nil && number != p.addedCA:
			return nil, fmt.Errorf("%s.crt is missing: put it back; each node's %s has a copy", p.path(file), t.bundleFile())
		case cert == nil:
			if key, err = p.keyOrNew(file + ".key"); err != nil {
				return nil, err
			}
			// Create a self-signed CA, which may sign certificates, but no further CAs.
			template := p.template(fmt.Sprintf("fencepost %s CA %d %s", portName, number, rand.Text()[:8]), CAValidFor)
			template.IsCA, template.MaxPathLenZero, template.KeyUsage = true, true, x509.KeyUsageCertSign
			if cert, err = p.sign(file+".crt", template, key, template, key); err != nil {
				return nil, err
			}
		}
		t.bundle = append(t.bundle, certificatePEM(cert.Raw)...)
		if number == p.IssuingCA {
			t.issuer, t.key = cert, key
		}
	}
	return t, nil
}

// retireDroppedCAs retires the files of the CAs that were dropped last, if those files still exist. Their number is one
// below the lowest trusted number.
func (p *plan) retireDroppedCAs() {
	for _, portName := range []string{"api", "raft"} {
		if dropped := slices.Min(p.TrustedCAs) - 1; dropped > 0 {
			p.planRetire(caFile(portName, dropped) + ".key")
			p.planRetire(caFile(portName, dropped) + ".crt")
		}
	}
}

// planTLSFiles makes sure that a node's folder has the trusted CAs, a private key and a certificate for one port. It
// issues a certificate only if the present one is missing or no longer fits, or if a renewal was requested. It
// returns the time at which the certificate expires.
func (p *plan) planTLSFiles(n Node, t *portCAs) (time.Time, error) {
	file := path.Join(n.folder(), t.portName)
	cert, err := p.readCertificate(file + ".crt")
	if err == nil {
		err = p.planWrite(path.Join(n.folder(), t.bundleFile()), t.bundle, publicFileMode)
	}
	if err != nil {
		return time.Time{}, err
	}
	var key crypto.Signer
	fromOtherCA := cert != nil && cert.CheckSignatureFrom(t.issuer) != nil
	if fromOtherCA {
		if !p.issuedByTrustedCA(cert, t.portName) {
			return time.Time{}, fmt.Errorf("%s.crt is not from a trusted CA in %s: repeat 'fencepost init ca use' if that was interrupted, or else move the file and its key away", p.path(file), p.path(caFolder))
		}
		// The certificate is from a CA that is being replaced, so replace the private key, too. Certificates are
		// public: someone who has stolen the old key could otherwise use it with the new certificate.
		p.planRetire(file + ".key")
		p.planRetire(file + ".crt")
		key, err = p.newKey(file + ".key")
	} else {
		key, err = p.keyOrNew(file + ".key")
	}
	if err != nil {
		return time.Time{}, err
	}
	needsCertificate := p.renew || cert == nil || !keyMatches(cert, key) || !p.hasRightNames(cert, n)
	if needsCertificate {
		p.warnOfLostNames(cert, n)
		if cert, err = p.issue(file+".crt", n, key, t); err != nil {
			return time.Time{}, err
		}
	}
	return cert.NotAfter, nil
}

// issuedByTrustedCA reports whether one of the port's trusted CAs has signed cert.
func (p *plan) issuedByTrustedCA(cert *x509.Certificate, portName string) bool {
	return slices.ContainsFunc(p.TrustedCAs, func(number int) bool {
		ca, _ := p.readCertificate(caFile(portName, number) + ".crt") // loadPortCAs has reported errors
		return ca != nil && cert.CheckSignatureFrom(ca) == nil
	})
}

// issue creates a certificate for a node's private key, signed by the issuing CA, and plans to write it to file.
func (p *plan) issue(file string, n Node, key crypto.Signer, t *portCAs) (_ *x509.Certificate, err error) {
	ca := caFile(t.portName, p.IssuingCA)
	if t.key == nil {
		if t.key, err = p.readKey(ca + ".key"); err != nil {
			return nil, err
		}
	}
	switch {
	case t.key == nil:
		return nil, fmt.Errorf("%s.key is missing: put it back. If it is lost, replace the CA: see 'fencepost init ca --help'", p.path(ca))
	case !keyMatches(t.issuer, t.key):
		return nil, fmt.Errorf("%s.key is not the key of %[1]s.crt: put the right one back", p.path(ca))
	case p.now.After(t.issuer.NotAfter):
		return nil, fmt.Errorf("%s.crt has expired: replace the CA, see 'fencepost init ca --help'", p.path(ca))
	}
	template := p.template(n.Name, p.certLifetime)
	template.KeyUsage, template.ExtKeyUsage = x509.KeyUsageDigitalSignature, []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	setNames(template, p.namesFor(n))
	if template.NotAfter.After(t.issuer.NotAfter) {
		template.NotAfter = t.issuer.NotAfter
		p.warn("the certificates expire with their CA, on %s: replace it before, see 'fencepost init ca --help'", formatDate(t.issuer.NotAfter))
	}
	return p.sign(file, template, key, t.issuer, t.key)
}

// template returns the fields that the certificates of CAs and of nodes have in common.
func (p *plan) template(name string, validFor time.Duration) *x509.Certificate {
	return &x509.Certificate{Subject: pkix.Name{CommonName: name}, NotBefore: p.now.Add(-backdate), NotAfter: p.now.Add(validFor), BasicConstraintsValid: true}
}

// sign creates a certificate for key from template, signs it with caKey, and plans to write it to file.
func (p *plan) sign(file string, template *x509.Certificate, key crypto.Signer, ca *x509.Certificate, caKey crypto.Signer) (*x509.Certificate, error) {
	der, err := x509.CreateCertificate(rand.Reader, template, ca, key.Public(), caKey)
	if err != nil {
		return nil, fmt.Errorf("issuing %s: %w", p.path(file), err)
	}
	if err := p.planWrite(file, certificatePEM(der), publicFileMode); err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}

func certificatePEM(der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}

// keyMatches reports whether key is the private key of cert.
func keyMatches(cert *x509.Certificate, key crypto.Signer) bool {
	public, ok := key.Public().(interface{ Equal(crypto.PublicKey) bool })
	return ok && public.Equal(cert.PublicKey)
}

// keyOrNew returns the private key in file, or a new one if the file does not exist.
func (p *plan) keyOrNew(file string) (crypto.Signer, error) {
	if key, err := p.readKey(file); key != nil || err != nil {
		return key, err
	}
	return p.newKey(file)
}

// newKey generates a private key, and plans to write it to file.
func (p *plan) newKey(file string) (crypto.Signer, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	p.planWriteSecret(file, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
	return key, nil
}

// readKey and readCertificate return nil, and no error, if the file does not exist.
func (p *plan) readKey(file string) (crypto.Signer, error) {
	return readPEM(p, file, func(der []byte) (crypto.Signer, error) {
		key, err := x509.ParsePKCS8PrivateKey(der)
		if signer, ok := key.(crypto.Signer); ok || err != nil {
			return signer, err
		}
		return nil, fmt.Errorf("a %T can't sign", key)
	})
}

func (p *plan) readCertificate(file string) (*x509.Certificate, error) {
	return readPEM(p, file, x509.ParseCertificate)
}

// readPEM parses the first PEM block of a file. It returns the zero value, and no error, if the file does not exist.
func readPEM[T any](p *plan, file string, parse func([]byte) (T, error)) (v T, err error) {
	text, err := p.read(file)
	if text == nil {
		return v, err
	}
	block, _ := pem.Decode(text)
	if block == nil {
		return v, fmt.Errorf("%s has no PEM block: %s. If it is damaged, restore it, or move it away", p.path(file), keyfile.EncodingAdvice)
	}
	if v, err = parse(block.Bytes); err != nil {
		if err := keyfile.CheckUnencrypted(text); err != nil {
			return v, fmt.Errorf("%s: %w", p.path(file), err)
		}
		return v, fmt.Errorf("%s is damaged: restore it, or move it away: %w", p.path(file), err)
	}
	return v, nil
}
