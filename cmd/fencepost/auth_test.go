package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fencepost/httpapi/access"
)

// addPrincipal adds one to the file, and returns its token.
func addPrincipal(t *testing.T, file, name string, may ...string) string {
	t.Helper()
	code, token, stderr := command(t, "", append([]string{"auth", "add", name, "--auth-file", file}, may...)...)
	if code != 0 {
		t.Fatalf("add %s: %d %s", name, code, stderr)
	}
	return strings.TrimSpace(token)
}

func TestAuthCommands(t *testing.T) {
	file := filepath.Join(t.TempDir(), "auth.yaml")
	token := addPrincipal(t, file, "payroll", "--acquire", "payroll", "--write", "salary/", "--read", "")
	addPrincipal(t, file, "ops", "--admin", "--certificate", "ops.example.com")
	text, err := os.ReadFile(file)
	if err != nil || len(token) < 20 || strings.Contains(string(text), token) {
		t.Errorf("token %q, %v, in\n%s", token, err, text)
	}
	for _, tt := range []struct {
		args []string
		code int
		want string
	}{
		{[]string{"can", "payroll", "write", "salary/2026"}, 0, "yes"},
		{[]string{"can", "payroll", "write", "bonus"}, exitRefused, "no"},
		{[]string{"can", "payroll", "admin"}, exitRefused, "no"},
		{[]string{"can", "ops", "admin"}, 0, "yes"},
		{[]string{"can", "payroll", "wite", "x"}, exitUsage, "read acquire write watch admin backup"},
		{[]string{"can", "nobody", "write", "x"}, exitRefused, `no principal "nobody"`},
		{[]string{"list"}, 0, "salary/*"},
		{[]string{"remove", "payroll"}, 0, "removed payroll"},
		{[]string{"remove", "payroll"}, exitRefused, `no principal "payroll"`},
		{[]string{"add", "a b"}, exitRefused, "without spaces"},
	} {
		code, stdout, stderr := command(t, "", append(append([]string{"auth"}, tt.args...), "--auth-file", file)...)
		if code != tt.code || !strings.Contains(stdout+stderr, tt.want) {
			t.Errorf("auth %q: %d %s%s, want %d with %q", tt.args, code, stdout, stderr, tt.code, tt.want)
		}
	}
}

func TestAuthAddReplacesOnlyWithItsFlag(t *testing.T) {
	t.Setenv("FENCEPOST_REPLACE", "true")
	file := filepath.Join(t.TempDir(), "auth.yaml")
	first := addPrincipal(t, file, "payroll", "--acquire", "payroll")
	addPrincipal(t, file, "machine", "--certificate", "machine.example.com")
	addPrincipal(t, file, "metrics") // has no permissions
	read := func() string {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	before := read()
	for name, hasToken := range map[string]bool{"payroll": true, "metrics": true, "machine": false} {
		for _, flag := range []string{"--admin", "--output=json", "--certificate=other", "--replace=false"} {
			code, stdout, stderr := command(t, "", "auth", "add", name, flag, "--auth-file", file)
			if code != exitRefused || stdout != "" || read() != before {
				t.Fatalf("%s %s: got %d %q %s, and the file\n%s", name, flag, code, stdout, stderr, read())
			}
			advises := func(text string) bool { return strings.Contains(stderr, text) }
			if !advises("as before") || !advises("auth grant") || !advises("--replace") || advises("auth rotate") != hasToken {
				t.Errorf("%s %s: got %s", name, flag, stderr)
			}
		}
	}

	second := addPrincipal(t, file, "payroll", "--read", "salary/", "--replace")
	if after := read(); strings.Contains(after, access.Hash(first)) || !strings.Contains(after, access.Hash(second)) {
		t.Errorf("want only the new auth token in\n%s", after)
	}
	exitsWith(t, exitRefused, "", "auth", "can", "payroll", "acquire", "payroll", "--auth-file", file)
	addPrincipal(t, file, "newcomer", "--replace")
}

// A node does not serve everybody by accident.
func TestServerNeedsAuthenticationBeyondLoopback(t *testing.T) {
	server := []string{"server", "--name", "n1", "--data-dir", t.TempDir(), "--http-addr", "192.0.2.1:7001", "--peers", "http://192.0.2.1:7001", "--expect", "1"}
	code, _, stderr := command(t, "", server...)
	if code != exitUsage || !strings.Contains(stderr, "--insecure-no-auth") {
		t.Errorf("without authentication: %d %s", code, stderr)
	}
	code, _, stderr = command(t, "", append(server, "--insecure-no-auth")...) // then only the address is wrong
	if code != exitRefused || !strings.Contains(stderr, "listen for HTTP") {
		t.Errorf("allowed: %d %s", code, stderr)
	}
}
