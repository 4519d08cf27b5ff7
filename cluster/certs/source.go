// Package certs provides the TLS certificate that a process presents, and the certificate authorities (CAs) that
// it trusts. A Source loads them from files, and reloads the files while the process runs. New contents take
// effect from the next handshake on. Unusable contents are rejected, and the previous certificates stay in use.
//
//	s, err := certs.Open(certs.Files{Cert: "n1.crt", Key: "n1.key", CA: "ca.crt", ClientCA: "ca.crt"}, certs.Options{Use: "raft"})
//	conn, expires, err := s.Client(ctx, raw, "10.0.0.2") // or s.Server(ctx, raw)
//
// Inside the package, a certSet is one parsed version of the files. Source.current holds the set in use, and
// Source.reloadIfDue returns it after reloading the files if a reload is due.
package certs

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"fencepost/internal/keyfile"
)

const (
	// reloadInterval is the minimum time between two automatic reloads of the files.
	reloadInterval = 2 * time.Second
	// reloadWait is how long a handshake waits for a reload. The files may be on a slow network file system.
	reloadWait = 500 * time.Millisecond
	// hungAfter is how long reading the files may take before they count as unreadable.
	hungAfter = 10 * time.Second
)

// Files are the paths of a Source's PEM files.
type Files struct {
	Cert, Key string // this process's certificate chain, leaf first, and its private key; empty for none
	CA        string // the CAs that verify the servers that this process dials; empty for the system's CAs
	ClientCA  string // the CAs that verify clients; empty if clients need no certificate
}

// Options configure a Source.
type Options struct {
	Use string // names the Source's purpose in messages and metrics, such as "raft" or "http"
	// Host is the name or address at which the other nodes reach this node. If it is set, the Source verifies its own
	// certificate as those nodes would, assuming that they trust the same CAs. It rejects a certificate that fails
	// this check, and logs warnings before the certificate expires.
	Host   string
	Logger hclog.Logger     // nil discards the log
	Now    func() time.Time // the wall clock; nil means time.Now
}

// Source holds the current certificates for one purpose, such as Raft or HTTP. It is safe for concurrent use.
type Source struct {
	files Files
	Options
	failures failureLog // logs failed handshakes, with a rate limit

	current     atomic.Pointer[certSet]   // the certificates in use
	rejected    atomic.Pointer[error]     // the last reload's error, which is nil on success; unset before the first reload
	reloadBegan atomic.Pointer[time.Time] // when the running reload began; nil if none is running

	// reloadMu is held during a reload, and guards the fields below. Handshakes never wait for it.
	reloadMu    sync.Mutex
	lastReload  time.Time
	lastProblem [sha256.Size]byte // a hash that identifies the last logged problem, so that it is not logged again
	lastWarning warning           // the last expiry warning that was logged
}

// The positions of the files' contents in certSet.raw.
const (
	certFile = iota
	keyFile
	caFile
	clientCAFile
)

// certSet is one immutable version of the files' contents, parsed.
type certSet struct {
	raw          [4][]byte        // the files' contents
	ownCert      *tls.Certificate // this process's certificate and private key; nil if it has none
	validFrom    time.Time        // when that certificate becomes valid
	validUntil   time.Time        // when it expires; with Host set, an earlier expiry of a CA in its chain counts too
	serverCAPool *x509.CertPool   // the CAs from Files.CA; nil means the system's
	clientCAPool *x509.CertPool   // the CAs from Files.ClientCA; nil if clients need no certificate

	serverCAs, clientCAs []*x509.Certificate // the certificates in the two pools

	serverCAKeys, clientCAKeys publicKeys    // the public keys of those CAs
	replaced                   chan struct{} // closed when a newer set replaces this one
}

// Open loads the files. An error names the file that is wrong. A certificate that has expired or is not yet valid
// is not an error here: the handshakes that fail because of it report that.
func Open(f Files, o Options) (*Source, error) {
	o.Logger = cmp.Or(o.Logger, hclog.NewNullLogger())
	if o.Now == nil {
		o.Now = time.Now
	}
	s := &Source{files: f, Options: o}
	s.failures = failureLog{Options: o, loggedAt: map[string]time.Time{}}
	raw, err := f.read()
	if err != nil {
		return nil, err
	}
	first, err := s.parse(raw)
	if err != nil {
		return nil, err
	}
	s.current.Store(first)
	s.lastReload = o.Now()
	if first.ownCert != nil && o.Host != "" {
		o.Logger.Info("certificate", "use", o.Use, "file", f.Cert, "valid_until", formatTime(first.validUntil))
		s.warnOfExpiry(first, s.lastReload)
	}
	return s, nil
}

// ReloadIfDue reloads the files, and logs any change or problem. It does nothing if the last reload was less than
// reloadInterval ago. Each handshake does the same. A process that may go long without handshakes should call it
// periodically.
func (s *Source) ReloadIfDue() { s.reloadIfDue() }

// Reload reloads the files now, and waits until that is done. It returns an error if the files were rejected.
func (s *Source) Reload() error {
	s.reloadMu.Lock()
	defer s.reloadMu.Unlock()
	now := s.Now()
	s.lastReload = now
	s.reloadBegan.Store(&now)
	s.update(s.current.Load(), now)
	s.reloadBegan.Store(nil)
	return s.Rejected()
}

// Changed returns a channel that is closed when a reload replaces the certificates that are now in use.
func (s *Source) Changed() <-chan struct{} { return s.current.Load().replaced }

// Rejected returns why the last reload rejected the files on disk, or an error if a reload hangs. It returns nil
// if the files were accepted.
func (s *Source) Rejected() error {
	if began := s.reloadBegan.Load(); began != nil && s.Now().Sub(*began) > hungAfter {
		return fmt.Errorf("reading %s, its key or its CA has taken more than %s", s.files.Cert, hungAfter)
	}
	if err := s.rejected.Load(); err != nil {
		return *err
	}
	return nil
}

// reloadIfDue implements ReloadIfDue, and returns the set to use. If the reload takes longer than reloadWait, reloadIfDue
// returns the old set, and the reload continues in the background. If another reload is already running, reloadIfDue
// doesn't wait at all.
func (s *Source) reloadIfDue() *certSet {
	if !s.reloadMu.TryLock() {
		return s.current.Load()
	}
	loaded := s.current.Load()
	now := s.Now()
	// Skip the reload if the last one was recent. If the clock was set back, since is negative, and the reload runs.
	if since := now.Sub(s.lastReload); since >= 0 && since < reloadInterval {
		s.reloadMu.Unlock()
		return loaded
	}
	s.lastReload = now
	s.reloadBegan.Store(&now)
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer s.reloadMu.Unlock()
		defer s.reloadBegan.Store(nil)
		s.update(loaded, now)
	}()
	select {
	case <-done:
	case <-time.After(reloadWait):
		s.Logger.Warn("certificate files cannot be read in time: what was read before stays meanwhile", "use", s.Use, "file", s.files.Cert)
	}
	return s.current.Load()
}

// update performs one reload: it replaces loaded, the set in use, if the files have changed and are usable. It
// logs the result, and any expiry warning that is due. The caller holds reloadMu.
func (s *Source) update(loaded *certSet, now time.Time) {
	next, err := s.readIfChanged(loaded, now)
	switch {
	case err != nil:
		s.Logger.Error("certificate files were changed and cannot be used: what was read before stays", "use", s.Use, "error", err)
	case next != nil:
		previous := s.current.Swap(next)
		close(previous.replaced)
		loaded = next
		s.Logger.Info("certificate files were read anew", "use", s.Use, "file", s.files.Cert, "valid_until", formatTime(next.validUntil))
	}
	if loaded.ownCert != nil && s.Host != "" {
		s.warnOfExpiry(loaded, now)
	}
}

// readIfChanged reads the files, and returns one of three results:
//   - a new set, if the files differ from loaded and are usable;
//   - an error, if they are unusable;
//   - nil, nil if there is nothing new to log: the files equal loaded, or have the same problem as last time.
//
// It also updates s.rejected, which keeps the error for as long as the problem lasts.
func (s *Source) readIfChanged(loaded *certSet, now time.Time) (*certSet, error) {
	raw, err := s.files.read()
	defer func() { s.rejected.Store(&err) }()
	var next *certSet
	if err == nil {
		if slices.EqualFunc(raw[:], loaded.raw[:], bytes.Equal) {
			s.lastProblem = [sha256.Size]byte{}
			return nil, nil
		}
		if next, err = s.parse(raw); err == nil {
			err = cmp.Or(checkNotTruncated(s.files.CA, raw[caFile]), checkNotTruncated(s.files.ClientCA, raw[clientCAFile]))
		}
	}
	// Never replace a valid certificate with one that has expired or is not yet valid.
	if err == nil && !next.valid(now) && loaded.valid(now) {
		err = fmt.Errorf("%s is valid from %s to %s only, and it is %s", s.files.Cert, formatTime(next.validFrom), formatTime(next.validUntil), formatTime(now))
	}
	if err == nil {
		s.lastProblem = [sha256.Size]byte{}
		return next, nil
	}
	// The files are unusable. Identify the problem by a hash of their contents or its error, to return it only once.
	fingerprint := sha256.Sum256(bytes.Join(raw[:], []byte{0}))
	nothingRead := len(raw[certFile])+len(raw[keyFile])+len(raw[caFile])+len(raw[clientCAFile]) == 0
	if nothingRead {
		fingerprint = sha256.Sum256([]byte(err.Error()))
	}
	if fingerprint == s.lastProblem {
		return nil, nil
	}
	s.lastProblem = fingerprint
	return nil, err
}

// checkNotTruncated returns an error if a CA file ends in the middle of a certificate. Loading such a partly written
// file would drop the CAs in its missing part.
func checkNotTruncated(file string, text []byte) error {
	if bytes.Count(text, []byte("-----BEGIN ")) > bytes.Count(text, []byte("-----END ")) {
		return fmt.Errorf("authority %s ends in the middle of a certificate", file)
	}
	return nil
}

// valid reports whether the set's certificate is valid at the given time. A set without a certificate is always
// valid.
func (s *certSet) valid(now time.Time) bool {
	return s.ownCert == nil || !now.Before(s.validFrom) && !now.After(s.validUntil)
}

// read returns the contents of the four files, in the order of certSet.raw. A file without a path has nil contents.
func (f *Files) read() (raw [4][]byte, err error) {
	for i, name := range [...]string{f.Cert, f.Key, f.CA, f.ClientCA} {
		if name == "" {
			continue
		}
		if raw[i], err = os.ReadFile(name); err != nil {
			return [4][]byte{}, fmt.Errorf("read certificate files: %w", err)
		}
	}
	return raw, nil
}

// parse builds a set from the files' contents. If s.Host is set, it also checks that other nodes would accept the
// certificate.
func (s *Source) parse(raw [4][]byte) (*certSet, error) {
	parsed := &certSet{raw: raw, serverCAKeys: publicKeys{}, clientCAKeys: publicKeys{}, replaced: make(chan struct{})}
	var err error
	if s.files.CA != "" {
		if parsed.serverCAPool, err = parseCAs(s.files.CA, raw[caFile], parsed.serverCAKeys); err != nil {
			return nil, err
		}
	}
	if s.files.ClientCA != "" {
		if parsed.clientCAPool, err = parseCAs(s.files.ClientCA, raw[clientCAFile], parsed.clientCAKeys); err != nil {
			return nil, err
		}
	}
	parsed.serverCAs, parsed.clientCAs = certificatesIn(raw[caFile]), certificatesIn(raw[clientCAFile])
	if s.files.Cert == "" {
		return parsed, nil
	}
	pair, err := tls.X509KeyPair(raw[certFile], raw[keyFile])
	if err != nil {
		return nil, fmt.Errorf("certificate %s with key %s: %w", s.files.Cert, s.files.Key, keyfile.ExplainPair(raw[certFile], raw[keyFile], err))
	}
	parsed.ownCert, parsed.validFrom, parsed.validUntil = &pair, pair.Leaf.NotBefore, pair.Leaf.NotAfter
	if s.Host == "" {
		return parsed, nil
	}
	if err := s.verifyAsPeer(parsed); err != nil {
		return nil, fmt.Errorf("certificate %s: the other nodes would refuse it: %w", s.files.Cert, err)
	}
	return parsed, nil
}

// verifyAsPeer verifies this node's certificate as the other nodes would: as a server certificate for s.Host and,
// if there are client CAs, as a client certificate. Expiry is not an error here. Instead, verifyAsPeer lowers
// parsed.validUntil if a CA in the chain expires before the certificate does.
func (s *Source) verifyAsPeer(parsed *certSet) error {
	if err := parsed.ownCert.Leaf.VerifyHostname(s.Host); err != nil {
		return err
	}
	intermediates := x509.NewCertPool()
	for _, der := range parsed.ownCert.Certificate[1:] {
		c, err := x509.ParseCertificate(der)
		if err != nil {
			return err
		}
		intermediates.AddCert(c)
	}
	// Verify at a time within the certificate's validity, so that its expiry doesn't hide other problems.
	at := s.Now()
	if at.Before(parsed.validFrom) {
		at = parsed.validFrom
	} else if at.After(parsed.validUntil) {
		at = parsed.validUntil
	}
	// check verifies the certificate for one use, against roots, the CAs from file. role names that use in errors.
	check := func(role, file string, roots *x509.CertPool, use x509.ExtKeyUsage) error {
		chains, err := parsed.ownCert.Leaf.Verify(x509.VerifyOptions{Roots: roots, Intermediates: intermediates, CurrentTime: at, KeyUsages: []x509.ExtKeyUsage{use}})
		var invalid x509.CertificateInvalidError
		switch {
		case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
			if invalid.Cert.NotAfter.Before(parsed.validUntil) {
				parsed.validUntil = invalid.Cert.NotAfter
			}
			return nil
		case err != nil && file == "":
			return fmt.Errorf("%s, by the system's authorities: %w", role, err)
		case err != nil:
			return fmt.Errorf("%s, by %s: %w", role, file, err)
		}
		if end := chainsExpiry(chains); end.Before(parsed.validUntil) {
			parsed.validUntil = end
		}
		return nil
	}
	// First verify it as a server's certificate, and then as a client's.
	err := check("as of one that is dialled", s.files.CA, parsed.serverCAPool, x509.ExtKeyUsageServerAuth)
	if parsed.clientCAPool != nil {
		err = errors.Join(err, check("as of one that dials", s.files.ClientCA, parsed.clientCAPool, x509.ExtKeyUsageClientAuth))
	}
	return err
}

// chainsExpiry returns the time until which at least one of the chains is valid, or the zero time if there are none. A
// chain is valid until the first of its certificates expires.
func chainsExpiry(chains [][]*x509.Certificate) (end time.Time) {
	for _, chain := range chains {
		first := slices.MinFunc(chain, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }).NotAfter
		if first.After(end) {
			end = first
		}
	}
	return end
}

// publicKeys is a set of CAs, identified by their public keys, so that a CA is still recognized after its
// certificate was renewed.
type publicKeys map[string]bool

// hasRootOf reports whether the root of at least one of the chains is in the set.
func (k publicKeys) hasRootOf(chains [][]*x509.Certificate) bool {
	return slices.ContainsFunc(chains, func(chain []*x509.Certificate) bool { return k[string(chain[len(chain)-1].RawSubjectPublicKeyInfo)] })
}

// parseCAs parses the contents of a CA file into a pool, and adds the CAs' public keys to keys.
func parseCAs(file string, text []byte, keys publicKeys) (*x509.CertPool, error) {
	pool, found := x509.NewCertPool(), false
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue
		}
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("authority %s: %w", file, err)
		}
		pool.AddCert(c)
		keys[string(c.RawSubjectPublicKeyInfo)], found = true, true
	}
	if !found {
		return nil, fmt.Errorf("authority %s: there is no PEM certificate in it: %s", file, keyfile.EncodingAdvice)
	}
	return pool, nil
}
