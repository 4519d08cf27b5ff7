package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"fencepost/httpapi/access"
)

func loadPermissions(t *testing.T, file string) *access.Policy {
	t.Helper()
	p, err := access.Load(file)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// authSays runs an auth command, and returns its standard output. One that fails must change nothing.
func authSays(t *testing.T, file, line string, code int, want string) string {
	t.Helper()
	before, _ := os.ReadFile(file)
	got, stdout, stderr := command(t, "", strings.Fields("auth "+line+" --auth-file "+file)...)
	if got != code || !strings.Contains(stdout+stderr, want) {
		t.Fatalf("auth %s: %d %s%s, want %d with %q", line, got, stdout, stderr, code, want)
	}
	if after, _ := os.ReadFile(file); code != 0 && !slices.Equal(before, after) {
		t.Errorf("auth %s has failed, but changed the file", line)
	}
	return strings.TrimSpace(stdout)
}

func TestAuthRotate(t *testing.T) {
	file := filepath.Join(t.TempDir(), "auth.yaml")
	var tokens []string
	for _, tt := range []struct {
		line string
		code int
		want string
		work string // the tokens that work afterwards, numbered as they were printed
	}{
		{"add a --read x --expires 2200-01-01", 0, "Added a", "0"},
		{"rotate a --finish", exitRefused, "no rotation to finish", "0"},
		{"rotate a --replace-new", exitRefused, "only one token", "0"},
		{"rotate a --keep-old 2201-01-01", 0, "The old one expires at 2200-01-01T00:00:00Z", "01"},
		{"list", 0, "token, old token until 2200-01-01T00:00:00Z", "01"},
		{"rotate a", exitRefused, "two tokens already", "01"},
		{"rotate a --replace-new --expires 2200-01-01T01:00:00+01:00 --keep-old 1d", 0, "which expires at 2200-01-01T00:00:00Z", "02"},
		{"grant a --write y", 0, `--read "x" --write "y"`, "02"},
		{"revoke a --write y", 0, `a now has --read "x"`, "02"},
		{"rotate a --finish --expires 1d", exitUsage, "does not go with", "02"},
		{"rotate a --finish", 0, "dropped the old token", "2"},
		{"rotate a --expires 2001-01-01", exitUsage, "in the future", "2"},
		{"rotate a --expires 0s", exitUsage, "in the future", "2"},
		{"rotate a --keep-old=-1h", exitUsage, "must be a duration", "2"},
		{"rotate a --keep-old=", exitUsage, "must be a duration", "2"},
		{"rotate a --keep-old 0s", 0, "no longer works", "3"},
		{"rotate a", 0, "The old one does not expire", "34"},
		{"can a read x", 0, "yes", "34"},
		{"add a --replace", 0, "Replaced a", "5"},
		{"rotate b", exitRefused, `no principal "b"`, "5"},
		{"add b --certificate c --expires 1d", exitUsage, "is for a token", "5"},
		{"add b --certificate c", 0, "Added b", "5"},
		{"rotate b", exitRefused, "issue a new certificate", "5"},
	} {
		if out := authSays(t, file, tt.line, tt.code, tt.want); strings.HasPrefix(out, "fp_") {
			tokens = append(tokens, out)
		}
		got, p := "", loadPermissions(t, file)
		for i, token := range tokens {
			if p.ByToken(token) == "a" {
				got += number(uint64(i))
			}
		}
		if got != tt.work {
			t.Fatalf("after %s, the tokens %q work, want %q", tt.line, got, tt.work)
		}
	}
}

func TestAuthWithExpiredTokens(t *testing.T) {
	file, past := filepath.Join(t.TempDir(), "auth.yaml"), time.Unix(1e9, 0)
	p := access.New()
	p.Principals["only"] = &access.Principal{TokenHash: access.Hash("1"), TokenExpires: past, Admin: true}
	p.Principals["old"] = &access.Principal{TokenHash: access.Hash("2"), OldTokenHash: access.Hash("3"), OldTokenExpires: past}
	p.Principals["new"] = &access.Principal{TokenHash: access.Hash("4"), TokenExpires: past, OldTokenHash: access.Hash("5")}
	if err := access.Save(file, p); err != nil {
		t.Fatal(err)
	}
	authSays(t, file, "list", 0, "token EXPIRED 2001-09-09")
	authSays(t, file, "can only admin", exitRefused, "expired at")
	authSays(t, file, "rotate new --finish", exitRefused, "would have none")
	for name := range p.Principals {
		authSays(t, file, "rotate "+name+" --keep-old 1d", 0, "has a new token")
	}
	p = loadPermissions(t, file)
	for token, want := range map[string]string{"1": "", "2": "old", "3": "", "4": "", "5": "new"} {
		if got := p.ByToken(token); got != want {
			t.Errorf("token %s: got %q, want %q", token, got, want)
		}
	}
}

func TestAuthGrantAndRevoke(t *testing.T) {
	file := filepath.Join(t.TempDir(), "auth.yaml")
	authSays(t, file, "grant a --admin", exitRefused, "no such file")
	authSays(t, file, "add a --read x/ --admin", 0, "")
	authSays(t, file, "grant a", exitUsage, "name a permission")
	authSays(t, file, "grant a --read x/", 0, `has --read "x/" already`)
	authSays(t, file, "grant a --watch *", 0, "no wildcard")
	authSays(t, file, "revoke a --read x/y", exitRefused, `only as a part of --read "x/"`)
	authSays(t, file, "revoke a --backup", exitRefused, "only as a part of --admin")
	authSays(t, file, "revoke a --admin --read z", exitRefused, `not granted --read "z", but --read "x/"`)
	authSays(t, file, "grant a --read x/y --read x/z --backup", 0, "")
	authSays(t, file, "revoke a --read x/y", 0, `is still allowed, because a has --read "x/"`)
	authSays(t, file, "revoke a --read x/ --admin", 0, `a keeps --read "x/z"`)
	authSays(t, file, "can a backup", 0, "yes")
	authSays(t, file, "can a admin", exitRefused, "no")
	authSays(t, file, "revoke a --read x/z --read x/z --watch * --backup", 0, "a now has no permissions")
}

func TestAuthRotateSecret(t *testing.T) {
	file := filepath.Join(t.TempDir(), "auth.yaml")
	authSays(t, file, "rotate-secret", exitRefused, "no such file")
	authSays(t, file, "add a", 0, "")
	old := loadPermissions(t, file).NodeSecret
	authSays(t, file, "rotate-secret --finish", exitRefused, "no rotation to finish")
	out := authSays(t, file, "rotate-secret", 0, "auth wait")
	both := loadPermissions(t, file)
	if both.OldNodeSecret != old || !strings.Contains(out, both.Digest()) || strings.Contains(out, both.NodeSecret) {
		t.Errorf("printed %q, and wrote %+v", out, both)
	}
	authSays(t, file, "rotate-secret", exitRefused, "two node secrets already")
	authSays(t, file, "list", 0, "old node secret is still accepted")
	authSays(t, file, "rotate-secret --finish", 0, "dropped")
	if got := loadPermissions(t, file).NodeSecrets(); !slices.Equal(got, []string{both.NodeSecret}) {
		t.Errorf("secrets afterwards: %v", got)
	}
}
