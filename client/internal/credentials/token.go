package credentials

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"
)

// maxTokenBytes bounds the token in a file.
const maxTokenBytes = 16 << 10

// CleanToken removes a byte order mark and the white space that editors and shells put around a token, and validates
// the rest. Its errors don't quote the token.
func CleanToken(token string) (string, error) {
	token = strings.TrimSpace(strings.TrimPrefix(token, "\ufeff"))
	if strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r >= 0x7f }) {
		return "", errors.New("bearer token must be visible ASCII, without a space or line break inside")
	}
	return token, nil
}

// A tokenFile reads the auth token from a file, and chooses the token to send. The file's token may be half written, or
// so new that the nodes don't know it yet, and only a node's 401 reveals that. After such a 401, the client falls back
// to the last accepted token for a second, and then tries the file's token again.
type tokenFile struct {
	file file // reads the file, and remembers its last error

	mu           sync.Mutex // guards what follows
	latest       string     // the last valid token read from the file
	accepted     string     // the token that a node has accepted most recently; "" if none has been
	replaced     bool       // the file's token has changed at least once
	warned       bool       // a warning was logged that latest is refused, and accepted is sent instead
	fallBackEnd  time.Time  // until then, accepted is sent in place of latest
	refusedSince time.Time  // the first 401 since a token was accepted or the file changed; zero if none
}

func openTokenFile(path string) (*tokenFile, error) {
	f, err := newFile(path)
	if err != nil {
		return nil, fmt.Errorf("token file: %w", err)
	}
	t := &tokenFile{file: f}
	return t, t.reload()
}

// reload rereads the file. A new token ends any fallback. After an error, the previous token stays in use.
func (t *tokenFile) reload() error {
	token, err := t.read()
	t.file.recordResult(err)
	if err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if token != t.latest {
		t.replaced = t.latest != "" // the first read is not a change
		t.latest = token
		t.warned = false
		t.fallBackEnd = time.Time{}
		t.refusedSince = time.Time{}
	}
	return nil
}

func (t *tokenFile) read() (string, error) {
	content, err := t.file.read()
	if err != nil {
		return "", fmt.Errorf("token file: %w", err)
	}
	token, err := CleanToken(string(content))
	switch {
	case err != nil:
		return "", fmt.Errorf("token file %s: %w; save the file as UTF-8", t.file.path, err)
	case token == "":
		return "", fmt.Errorf("token file %s is empty", t.file.path)
	case len(token) > maxTokenBytes:
		return "", fmt.Errorf("token file %s is too large: its token has %d bytes, and the limit is %d", t.file.path, len(token), maxTokenBytes)
	}
	return token, nil
}

// current returns the token to send now.
func (t *tokenFile) current() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if time.Until(t.fallBackEnd) > 0 {
		return t.accepted
	}
	return t.latest
}

// accept records that a node has accepted token.
func (t *tokenFile) accept(token string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	// Record the token if it is the file's token, or if the file's token has not been accepted yet. Otherwise this is a
	// late answer to a request with an older token, and is ignored.
	if token == t.latest || t.accepted != t.latest {
		t.accepted = token
		t.refusedSince = time.Time{}
	}
}

// refuse records that a node has answered token with a 401, and switches between the file's token and the last accepted
// one. It returns true if the client now falls back to the accepted token, and has not done so since the file last
// changed. The caller then logs a warning.
func (t *tokenFile) refuse(token string) (first bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.refusedSince.IsZero() {
		t.refusedSince = time.Now()
	}
	switch {
	case token == t.accepted: // the last accepted token is now refused, so send the file's token
		t.fallBackEnd = time.Time{}
	case token == t.latest && t.accepted != "": // the file's token is refused, so fall back
		t.fallBackEnd = time.Now().Add(RereadEvery)
		first = !t.warned
		t.warned = true
	}
	return first
}

// rotating reports whether a 401 may be a temporary effect of a rotation. That requires that a token was accepted
// before or the file has changed, and that the 401s have lasted less than patience.
func (t *tokenFile) rotating(patience time.Duration) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return (t.accepted != "" || t.replaced) && (t.refusedSince.IsZero() || time.Since(t.refusedSince) < patience)
}
