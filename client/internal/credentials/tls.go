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

// tlsFiles makes a tls.Config of the last good CA file, and the last good pair of certificate and key.
type tlsFiles struct {
	base   *tls.Config // may be nil
	config atomic.Pointer[tls.Config]

	// Only reload uses what follows.
	ca, cert, key          file
	roots                  *x509.CertPool
	pair                   *tls.Certificate
	caPEM, certPEM, keyPEM []byte // that those were made of
}

func openTLSFiles(config Config) (*tlsFiles, error) {
	if (config.CertFile == "") != (config.KeyFile == "") {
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

func (t *tlsFiles) reload() error {
	oldRoots, oldPair := t.roots, t.pair
	t.ca.recordResult(t.reloadRoots()) // stores the error, or nil, in t.ca.err
	t.cert.recordResult(t.reloadPair())
	err := cmp.Or(t.ca.err, t.cert.err)
	if oldRoots == t.roots && oldPair == t.pair {
		return err
	}
	conf := cmp.Or(t.base, new(tls.Config)).Clone()
	conf.RootCAs = cmp.Or(t.roots, conf.RootCAs)
	conf.ClientSessionCache = nil // a resumed session would keep the old certificates
	if pair := t.pair; pair != nil {
		// Shown whichever CAs the server names, so that it can say what it refuses.
		conf.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return pair, nil }
	}
	t.config.Store(conf)
	return err
}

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
		return fmt.Errorf("CA file %s has no PEM certificate", t.ca.path)
	}
	t.roots, t.caPEM = roots, text
	return nil
}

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
		// CheckUnencrypted returns a clearer error if the private key is protected by a passphrase, and otherwise nil.
		return fmt.Errorf("certificate %s with key %s: %w", t.cert.path, t.key.path, cmp.Or(keyfile.CheckUnencrypted(key), err))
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

func validNow(c *x509.Certificate) bool {
	now := time.Now()
	return c == nil || !now.Before(c.NotBefore) && !now.After(c.NotAfter) // nil: GODEBUG has switched Leaf off
}

// Transport returns a transport like t that follows the TLS files, if there are any.
func (s *Source) Transport(t *http.Transport) http.RoundTripper {
	if s.tls == nil {
		return t
	}
	return &reloadingTransport{files: s.tls, current: t}
}

// reloadingTransport replaces its transport when the TLS files change. So net/http verifies names
// as always, also through a proxy, and no request uses a connection that a removed CA vouched for.
type reloadingTransport struct {
	files *tlsFiles

	mu      sync.Mutex // guards what follows
	current *http.Transport
	config  *tls.Config // of current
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
		old.CloseIdleConnections() // and the others, once their requests have ended
	}
	return t.RoundTrip(req)
}

func (r *reloadingTransport) CloseIdleConnections() {
	r.mu.Lock()
	t := r.current
	r.mu.Unlock()
	t.CloseIdleConnections()
}
