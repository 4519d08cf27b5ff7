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

// CleanToken drops what editors and shells put around a token. Its errors don't repeat the token.
func CleanToken(token string) (string, error) {
	token = strings.TrimSpace(strings.TrimPrefix(token, "\ufeff"))
	if strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r >= 0x7f }) {
		return "", errors.New("bearer token must be visible ASCII, without a space or line break inside")
	}
	return token, nil
}

// tokenFile chooses the token to send. Only a node can tell that the file's token is half written,
// or newer than the node's permissions. So the last accepted token stands in while it is refused.
type tokenFile struct {
	file file

	mu           sync.Mutex // guards what follows
	latest       string     // in the file
	accepted     string     // by a node, most recently; "": none yet
	replaced     bool       // the file has had more than one token
	warned       bool       // about latest
	fallBackEnd  time.Time  // until then, accepted is sent
	refusedSince time.Time  // the first 401 since a token was accepted, or the file changed
}

func openTokenFile(path string) (*tokenFile, error) {
	f, err := newFile(path)
	if err != nil {
		return nil, fmt.Errorf("token file: %w", err)
	}
	t := &tokenFile{file: f}
	return t, t.reload()
}

func (t *tokenFile) reload() error {
	token, err := t.read()
	t.file.recordResult(err)
	if err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if token != t.latest {
		t.replaced = t.latest != ""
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
		return "", fmt.Errorf("token file %s: %w", t.file.path, err)
	case token == "":
		return "", fmt.Errorf("token file %s is empty", t.file.path)
	case len(token) > maxTokenBytes:
		return "", fmt.Errorf("token file %s is too large: its token has %d bytes, and the limit is %d", t.file.path, len(token), maxTokenBytes)
	}
	return token, nil
}

func (t *tokenFile) current() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if time.Until(t.fallBackEnd) > 0 {
		return t.accepted
	}
	return t.latest
}

// accept notes that a node knows the token.
func (t *tokenFile) accept(token string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if token == t.latest || t.accepted != t.latest { // else it is the late answer to an older token
		t.accepted = token
		t.refusedSince = time.Time{}
	}
}

// refuse notes a 401, and says whether it is the first that makes the client fall back.
func (t *tokenFile) refuse(token string) (first bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.refusedSince.IsZero() {
		t.refusedSince = time.Now()
	}
	switch {
	case token == t.accepted:
		t.fallBackEnd = time.Time{}
	case token == t.latest && t.accepted != "":
		t.fallBackEnd = time.Now().Add(RereadEvery)
		first = !t.warned
		t.warned = true
	}
	return first
}

// rotating says whether a 401 may be part of a rotation. A token that was wrong from the start is not.
func (t *tokenFile) rotating(patience time.Duration) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return (t.accepted != "" || t.replaced) && (t.refusedSince.IsZero() || time.Since(t.refusedSince) < patience)
}
