// Package credentials provides the auth token and the TLS configuration of a client's requests. It rereads their files
// while the client is in use, so that they can be rotated without a restart. In this package, "token" always means the
// auth token, and "key" the private key of a TLS certificate.
package credentials

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"time"
)

const (
	// RereadEvery is how often a client in use rereads its files. It compares their content, because a file can change
	// without a change of its size or modification time.
	RereadEvery = time.Second
	// rereadTimeout is how long requests wait for a reread, since a network file system can hang.
	rereadTimeout = 100 * time.Millisecond
)

// Config says where credentials come from. All fields are optional.
type Config struct {
	Token     string // a fixed token, already trimmed and validated by CleanToken
	TokenFile string
	TLS       *tls.Config // the base configuration, to which the contents of the TLS files are added
	CAFile    string
	CertFile  string
	KeyFile   string
}

// HasTLSFiles reports whether any TLS file is named.
func (c Config) HasTLSFiles() bool { return c.CAFile != "" || c.CertFile != "" || c.KeyFile != "" }

// Credentials are the token and the TLS configuration to send a request with. Two values from the same Source are equal
// (==) unless the token or a TLS file has changed in between.
type Credentials struct {
	Token string
	TLS   *tls.Config // nil without TLS files
}

// A Source provides a client's current credentials. It rereads the files only when it is used, so an idle client reads
// nothing. It is safe for concurrent use.
type Source struct {
	fixedToken string
	token      *tokenFile // nil without a token file
	tls        *tlsFiles  // nil without TLS files
	log        *slog.Logger

	mu       sync.Mutex    // guards what follows
	lastRead time.Time     // when the latest reread began
	reading  chan struct{} // closed when the running reread ends; nil if none is running
}

// Open reads the files for the first time, and fails if one can't be used.
func Open(config Config, log *slog.Logger) (*Source, error) {
	if config.Token != "" && config.TokenFile != "" {
		return nil, errors.New("give a bearer token or a token file, not both")
	}
	s := &Source{fixedToken: config.Token, log: log, lastRead: time.Now()}
	var err error
	if config.TokenFile != "" {
		s.token, err = openTokenFile(config.TokenFile)
		if err != nil {
			return nil, err
		}
	}
	if config.HasTLSFiles() {
		s.tls, err = openTLSFiles(config)
		if err != nil {
			return nil, err
		}
	}
	return s, nil
}

// HasTokenFile reports whether the token comes from a file, and so can change.
func (s *Source) HasTokenFile() bool { return s.token != nil }

// Current returns the credentials to send a request with now. It first rereads the files, if that is due.
func (s *Source) Current(ctx context.Context) Credentials {
	current := Credentials{Token: s.fixedToken}
	if s.token == nil && s.tls == nil {
		return current
	}
	s.Reread(ctx, RereadEvery, rereadTimeout)
	if s.token != nil {
		current.Token = s.token.current()
	}
	if s.tls != nil {
		current.TLS = s.tls.config.Load()
	}
	return current
}

// Authorize sets the request's Authorization header, if there is a token.
func (s *Source) Authorize(req *http.Request) {
	if token := s.Current(req.Context()).Token; token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
}

// Observe learns from the response to req whether a node has accepted its credentials. If they may have been refused,
// it rereads the files early. resp is nil if the request got no response.
func (s *Source) Observe(req *http.Request, resp *http.Response) {
	if resp == nil && s.tls != nil { // the TLS handshake may have failed because of outdated files
		s.Reread(req.Context(), RereadEvery/10, rereadTimeout) // at most ten times a second
	}
	if resp == nil || s.token == nil {
		return
	}
	token, sent := strings.CutPrefix(req.Header.Get("Authorization"), "Bearer ")
	if !sent {
		return
	}
	switch resp.StatusCode {
	case http.StatusUnauthorized:
		// The file may have a new token, so reread it now.
		const maxAge, timeout = 0, RereadEvery
		s.Reread(req.Context(), maxAge, timeout)
		// If the file's token was refused, the client falls back to the last accepted token for a second. firstFallback
		// is true the first time that this happens for that token.
		firstFallback := s.token.refuse(token)
		if firstFallback {
			s.log.Warn("the token in the file is refused, so the previous one is tried, too", "file", s.token.file.path)
		}
	// These statuses count as a sign that the token is known, even if the request itself was refused.
	case http.StatusOK, http.StatusForbidden, http.StatusNotFound, http.StatusConflict, http.StatusPreconditionFailed:
		s.token.accept(token)
	}
}

// Rotating reports whether a 401 may be a temporary effect of a token rotation. It returns false if the token does not
// come from a file, was wrong from the start, or has been refused for longer than patience.
func (s *Source) Rotating(patience time.Duration) bool {
	return s.token != nil && s.token.rotating(patience)
}

// Reread starts to reread the files in a goroutine, unless a reread is running or the latest one began less than maxAge
// ago. If a reread is then running, Reread waits for it, but only until that reread has run for timeout.
//
// After that, nothing waits for the goroutine, not even the client's Close, because reading a file can't be
// interrupted.
func (s *Source) Reread(ctx context.Context, maxAge, timeout time.Duration) {
	s.mu.Lock()
	if s.reading == nil && time.Since(s.lastRead) >= maxAge {
		s.lastRead = time.Now()
		s.reading = make(chan struct{})
		go s.reload()
	}
	reading, began := s.reading, s.lastRead
	s.mu.Unlock()
	if reading == nil {
		return
	}
	timer := time.NewTimer(timeout - time.Since(began))
	defer timer.Stop()
	select {
	case <-reading:
	case <-timer.C:
	case <-ctx.Done():
	}
}

// reload rereads all files, wakes the callers of Reread, and logs a warning for each file that has become unusable.
func (s *Source) reload() {
	var files []*file
	if s.token != nil {
		_ = s.token.reload() // the error is also stored in s.token.file.err, and logged below
		files = append(files, &s.token.file)
	}
	if s.tls != nil {
		_ = s.tls.reload()
		files = append(files, &s.tls.ca, &s.tls.cert) // cert also has the errors of the private key's file
	}
	broken := make(map[string]error)
	for _, f := range files {
		// f.err is why the file is unusable, and f.failedAt since when. Warn once, and only after the file has been
		// unusable for a while. A brief failure is normal while a file is being replaced.
		if f.err != nil && !f.logged && time.Since(f.failedAt) >= RereadEvery {
			broken[f.path] = f.err
			f.logged = true
		}
	}
	s.mu.Lock()
	close(s.reading)
	s.reading = nil
	s.mu.Unlock()
	for path, err := range broken {
		s.log.Warn("a changed file can't be used, so its last good content stays in use", "file", path, "error", err)
	}
}
