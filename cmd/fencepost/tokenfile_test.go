package main

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

func TestTokenAndTokenFileAreOneSetting(t *testing.T) {
	n := workingNode(t)
	file := writeConfig(t, "\ufeffSECRET-in-file\r\n")
	withToken, withFile := writeConfig(t, "auth-token: SECRET-config"), writeConfig(t, "auth-token-file: "+file)
	for _, tt := range []struct {
		env, args string
		code      int
		want      string // the token, or a part of the error
	}{
		{"", "--auth-token-file " + file, 0, "SECRET-in-file"},
		{"", "--config " + withFile, 0, "SECRET-in-file"},
		{"AUTH_TOKEN=SECRET-env", "--auth-token-file " + file, 0, "SECRET-in-file"},
		{"AUTH_TOKEN=SECRET-env", "--config " + withFile, 0, "SECRET-env"},
		{"AUTH_TOKEN_FILE=" + file, "--config " + withToken, 0, "SECRET-in-file"},
		{"AUTH_TOKEN_FILE=/none", "--auth-token SECRET-flag", 0, "SECRET-flag"},
		{"", "--auth-token SECRET --auth-token-file " + file, exitUsage, "--auth-token and --auth-token-file are both set"},
		{"AUTH_TOKEN=SECRET AUTH_TOKEN_FILE=" + file, "", exitUsage, "FENCEPOST_AUTH_TOKEN_FILE are both set"},
		{"", "--config " + writeConfig(t, "auth-token: SECRET\nauth-token-file: "+file), exitUsage, "line 2: auth-token-file are both set"},
		{"AUTH_TOKEN_FILE=/none", "", exitUsage, "FENCEPOST_AUTH_TOKEN_FILE: open /none"},
		{"", "--auth-token-file " + writeConfig(t, "\n"), exitUsage, "is empty"},
		{"", "--auth-token-file " + writeConfig(t, "SECRET\nSECRET\n"), exitUsage, "has several lines"},
		{"", "--auth-token-file fp_SECRET" + strings.Repeat("A", 20), exitUsage, "no such file"},
		{"", "--auth-token-file -", exitUsage, "path of a file"},
	} {
		t.Run("", func(t *testing.T) {
			for pair := range strings.FieldsSeq(tt.env) {
				name, value, _ := strings.Cut(pair, "=")
				t.Setenv("FENCEPOST_"+name, value)
			}
			code, _, got := command(t, "", strings.Fields("acquire jobs/a --endpoints "+n.URL+" "+tt.args)...)
			if strings.Contains(got, "SECRET") {
				t.Errorf("a token is shown: %s", got)
			}
			if code == 0 {
				r, _ := n.last(t)
				got = r.Header.Get("Authorization")
			}
			if code != tt.code || !strings.Contains(got, tt.want) {
				t.Errorf("%s %s: exit %d with %q, want %d with %q", tt.env, tt.args, code, got, tt.code, tt.want)
			}
		})
	}
}

func TestLockHandsOnATokenFromAPipe(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	w.WriteString("secret\n")
	w.Close()
	e := &environment{tokenFile: "/dev/fd/" + strconv.Itoa(int(r.Fd()))}
	if _, err := e.bearerToken(); err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(e.connectionVariables(), " "); got != "FENCEPOST_AUTH_TOKEN=secret FENCEPOST_ENDPOINTS=" {
		t.Errorf("got %s", got)
	}
}

// The old token is withdrawn before the file has the new one. The command has changed its directory.
func TestLockAndItsCommandFollowTheTokenFile(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for a node to reload its permissions")
	}
	t.Parallel()
	permissions, may := filepath.Join(t.TempDir(), "auth.yaml"), []string{"--acquire", "job", "--write", "job", "--read", "job"}
	old := addPrincipal(t, permissions, "worker", may...)
	file := writeConfig(t, old)
	c := testtools.StartNodes(t, 1, "--auth-file", permissions)
	dir, err := os.Getwd()
	relative, err2 := filepath.Rel(dir, file)
	if err != nil || err2 != nil {
		t.Fatal(err, err2)
	}
	script := `cd /usr; echo "${FENCEPOST_AUTH_TOKEN-none}"; until [ -e "$1.go" ]; do sleep 0.1; done; "$0" kv put job/k v >/dev/null`
	env := append(os.Environ(), "FENCEPOST_ENDPOINTS="+c.Endpoints(), "FENCEPOST_AUTH_TOKEN=outer")
	l := cli.StartLock(t, c.Program, env, "job", "--ttl", "10m", "--auth-token-file", relative, "--", "sh", "-c", script, c.Program, file)
	if got := l.Lines(1); got[0] != "none" {
		t.Errorf("the command has the token %q", got)
	}
	next := addPrincipal(t, permissions, "worker", append(may, "--replace")...)
	poll.Eventually(t, "the old token is refused", func() bool {
		_, _, stderr := command(t, "", "leases", "job", "--endpoints", c.Endpoints(), "--auth-token-file", file)
		return strings.Contains(stderr, "unauthenticated")
	})
	for _, path := range []string{file, file + ".go"} {
		if err := os.WriteFile(path, []byte(next), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	l.WantExit(0)
	if code, _, stderr := command(t, "", "acquire", "job", "--timeout", "1m", "--endpoints", c.Endpoints(), "--auth-token-file", file); code != 0 {
		t.Errorf("lock has not released the lease: %s", stderr)
	}
}
