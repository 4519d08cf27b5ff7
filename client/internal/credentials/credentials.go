// Package credentials provides the bearer token and the TLS configuration of a client's requests.
// It rereads their files while the client is in use, so that they can be rotated without a restart.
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
	// RereadEvery is how often a client in use reads its files. It compares their content:
	// size and modification time can stay the same when a file changes.
	RereadEvery = time.Second
	// rereadTimeout is how long requests wait for that, since a network file system can hang.
	rereadTimeout = 100 * time.Millisecond
)

// Config says where credentials come from. All fields are optional.
type Config struct {
	Token     string // from CleanToken
	TokenFile string
	TLS       *tls.Config // what the TLS files are added to
	CAFile    string
	CertFile  string
	KeyFile   string
}

// HasTLSFiles reports whether any TLS file is named.
func (c Config) HasTLSFiles() bool { return c.CAFile != "" || c.CertFile != "" || c.KeyFile != "" }

// Credentials are what a request is sent with. They compare equal until a file changes.
type Credentials struct {
	Token string
	TLS   *tls.Config // nil without TLS files
}

// A Source keeps credentials current. An idle one reads nothing. It is safe for concurrent use.
type Source struct {
	fixedToken string
	token      *tokenFile // nil: none
	tls        *tlsFiles  // nil: none
	log        *slog.Logger

	mu       sync.Mutex    // guards what follows
	lastRead time.Time     // when it began
	reading  chan struct{} // closed when that read ends; nil: it has ended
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

// HasTokenFile reports whether the token can change.
func (s *Source) HasTokenFile() bool { return s.token != nil }

// Current returns what to send a request with now.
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

// Authorize adds the bearer token to a request.
func (s *Source) Authorize(req *http.Request) {
	if token := s.Current(req.Context()).Token; token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
}

// Observe notes whether a node has accepted the credentials of a request. resp is nil if the request has failed.
func (s *Source) Observe(req *http.Request, resp *http.Response) {
	if resp == nil && s.tls != nil { // the handshake may have failed
		s.Reread(req.Context(), RereadEvery/10, rereadTimeout)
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
		s.Reread(req.Context(), 0, RereadEvery)
		firstFallback := s.token.refuse(token)
		if firstFallback {
			s.log.Warn("the token in the file is refused, so the previous one is tried, too", "file", s.token.file.path)
		}
	case http.StatusOK, http.StatusForbidden, http.StatusNotFound, http.StatusConflict, http.StatusPreconditionFailed:
		s.token.accept(token)
	}
}

// Rotating reports whether a 401 may be part of a token rotation, and so may pass. That is not so if the
// token was wrong from the start, or has been refused for longer than patience.
func (s *Source) Rotating(patience time.Duration) bool {
	return s.token != nil && s.token.rotating(patience)
}

// Reread reads the files if the last read is older than maxAge. It waits for a read until that has taken
// timeout. Nobody waits for its goroutine beyond that, not even Close: a read can't be interrupted.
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

func (s *Source) reload() {
	var files []*file
	if s.token != nil {
		_ = s.token.reload() // each file keeps its error
		files = append(files, &s.token.file)
	}
	if s.tls != nil {
		_ = s.tls.reload()
		files = append(files, &s.tls.ca, &s.tls.cert)
	}
	broken := make(map[string]error)
	for _, f := range files {
		// A file that fails only briefly is being replaced.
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
