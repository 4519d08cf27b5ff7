package credentials

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"fencepost/internal/keyfile"
)

// tlsFiles builds a tls.Config from the CA file and from the client's certificate and private key, and rebuilds it when
// they change. If a file becomes unusable, its last good content stays in use.
type tlsFiles struct {
	base   *tls.Config                // the application's configuration, to which the files are added; may be nil
	config atomic.Pointer[tls.Config] // the current result

	// Only reload uses what follows.
	ca, cert, key          file             // a path is "" if not configured; cert.err also covers the key's file
	roots                  *x509.CertPool   // the last good CAs
	pair                   *tls.Certificate // the last good certificate with its private key
	caPEM, certPEM, keyPEM []byte           // the file contents from which roots and pair were parsed
}

func openTLSFiles(config Config) (*tlsFiles, error) {
	hasCert, hasKey := config.CertFile != "", config.KeyFile != ""
	if hasCert != hasKey {
		return nil, errors.New("TLS files: a certificate and its key go together, and one of them is missing")
	}
	ca, caErr := newFile(config.CAFile)
	cert, certErr := newFile(config.CertFile)
	key, keyErr := newFile(config.KeyFile)
	if err := cmp.Or(caErr, certErr, keyErr); err != nil {
		return nil, fmt.Errorf("TLS files: %w", err)
	}
	t := &tlsFiles{base: config.TLS, ca: ca, cert: cert, key: key}
	return t, t.reload()
}

// reload rereads the files, and stores a new configuration if the CAs or the certificate have changed. It returns the
// first error, but still applies a change of the other files.
func (t *tlsFiles) reload() error {
	oldRoots, oldPair := t.roots, t.pair
	t.ca.recordResult(t.reloadRoots())
	t.cert.recordResult(t.reloadPair())
	err := cmp.Or(t.ca.err, t.cert.err)
	if oldRoots == t.roots && oldPair == t.pair {
		return err
	}
	conf := cmp.Or(t.base, new(tls.Config)).Clone()
	conf.RootCAs = cmp.Or(t.roots, conf.RootCAs)
	conf.ClientSessionCache = nil // a resumed session would keep the old certificates
	if pair := t.pair; pair != nil {
		// Always present the certificate, even if the server does not list its CA as acceptable. The server can then
		// report why it refuses the certificate.
		conf.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return pair, nil }
	}
	t.config.Store(conf)
	return err
}

// reloadRoots rereads the CA file, and replaces t.roots if the file has changed and is usable.
func (t *tlsFiles) reloadRoots() error {
	if t.ca.path == "" {
		return nil
	}
	text, err := t.ca.read()
	switch {
	case err != nil:
		return fmt.Errorf("CA file: %w", err)
	case t.roots != nil && bytes.Equal(text, t.caPEM):
		return nil
	// On a reread, the file may be half written. Keep the previous CAs then.
	case t.roots != nil && isTruncated(text):
		return fmt.Errorf("CA file %s ends in the middle of a certificate", t.ca.path)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(text) {
		return fmt.Errorf("CA file %s has no PEM certificate: %s", t.ca.path, keyfile.EncodingAdvice)
	}
	t.roots, t.caPEM = roots, text
	return nil
}

// reloadPair rereads the certificate and its private key, and replaces t.pair if they have changed and are usable. It
// does not replace a currently valid certificate with one that is expired or not valid yet.
func (t *tlsFiles) reloadPair() error {
	if t.cert.path == "" {
		return nil
	}
	cert, err := t.cert.read()
	if err != nil {
		return fmt.Errorf("certificate file: %w", err)
	}
	key, err := t.key.read()
	switch {
	case err != nil:
		return fmt.Errorf("key file: %w", err)
	case t.pair != nil && bytes.Equal(cert, t.certPEM) && bytes.Equal(key, t.keyPEM):
		return nil
	case t.pair != nil && isTruncated(cert):
		return fmt.Errorf("certificate file %s ends in the middle of a certificate", t.cert.path)
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return fmt.Errorf("certificate %s with key %s: %w", t.cert.path, t.key.path, keyfile.ExplainPair(cert, key, err))
	}
	if t.pair != nil && validNow(t.pair.Leaf) && !validNow(pair.Leaf) {
		return fmt.Errorf("certificate %s has expired, or is not valid yet", t.cert.path)
	}
	t.pair, t.certPEM, t.keyPEM = &pair, cert, key
	return nil
}

// isTruncated reports whether the last PEM block in text is incomplete, as in a file that is still being written. The
// parsers would ignore that block, and accept the blocks before it as the whole file.
func isTruncated(text []byte) bool {
	for {
		block, rest := pem.Decode(text)
		if block == nil {
			return bytes.Contains(rest, []byte("-----BEGIN"))
		}
		text = rest
	}
}

// validNow reports whether the current time is within the certificate's validity period.
func validNow(c *x509.Certificate) bool {
	now := time.Now()
	return !now.Before(c.NotBefore) && !now.After(c.NotAfter)
}

// Transport returns a transport that behaves like t, but always uses the current TLS files. Without TLS files, it
// returns t.
func (s *Source) Transport(t *http.Transport) http.RoundTripper {
	if s.tls == nil {
		return t
	}
	return &reloadingTransport{files: s.tls, current: t}
}

// A reloadingTransport replaces its whole http.Transport when the TLS files change. That way, net/http still verifies
// host names in its usual way, also through a proxy. And no new request uses a connection that was verified by a CA
// which has since been removed.
type reloadingTransport struct {
	files *tlsFiles

	mu      sync.Mutex // guards what follows
	current *http.Transport
	config  *tls.Config // the configuration that current was built with
}

func (r *reloadingTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	r.mu.Lock()
	old := r.current
	if conf := r.files.config.Load(); conf != r.config {
		r.config = conf
		r.current = old.Clone()
		r.current.TLSClientConfig = conf
	}
	t := r.current
	r.mu.Unlock()
	if t != old {
		old.CloseIdleConnections() // busy connections are closed when their requests have ended
	}
	return t.RoundTrip(req)
}

func (r *reloadingTransport) CloseIdleConnections() {
	r.mu.Lock()
	t := r.current
	r.mu.Unlock()
	t.CloseIdleConnections()
}
