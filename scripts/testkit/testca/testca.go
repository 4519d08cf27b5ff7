// Package testca is for tests and tools: it makes certificate authorities and certificates.
package testca

import (
	"path/filepath"
	"testing"
	"time"
)

// CA is an Authority whose methods fail a test.
type CA struct {
	t         testing.TB
	authority *Authority
}

// New makes an authority.
func New(t testing.TB) *CA {
	t.Helper()
	a, err := NewAuthority()
	if err != nil {
		t.Fatal(err)
	}
	return &CA{t, a}
}

// Write puts the authority's certificate into a file, and returns its path.
func (c *CA) Write(dir string) string {
	c.t.Helper()
	path := filepath.Join(dir, "ca.crt")
	if err := c.authority.WriteFile(path); err != nil {
		c.t.Fatal(err)
	}
	return path
}

// Issue is Authority.IssueFiles.
func (c *CA) Issue(dir, name string, from, to time.Time, hosts ...string) (cert, key string) {
	c.t.Helper()
	cert, key, err := c.authority.IssueFiles(dir, name, from, to, hosts...)
	if err != nil {
		c.t.Fatal(err)
	}
	return cert, key
}
