package main

import (
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"fencepost/cmd/fencepost/internal/options"
)

// spelledAs runs a command line without its command, and returns the value that a flag got.
func spelledAs(t *testing.T, flag string, args ...string) (value string, code int, stderr string) {
	t.Helper()
	var errs strings.Builder
	env := &environment{stdout: io.Discard, stderr: &errs, timeout: defaultTimeout}
	root := newRootCommand(env)
	cmd, _, err := root.Find(args)
	if err != nil {
		t.Fatal(err)
	}
	cmd.RunE, cmd.Args = func(*cobra.Command, []string) error { return nil }, cobra.ArbitraryArgs
	root.SetArgs(args)
	if err := root.ExecuteContext(t.Context()); err != nil {
		return "", exitUsage, err.Error()
	}
	return cmd.Flag(flag).Value.String(), exitDone, errs.String()
}

func TestSpellingsInFlagsVariablesAndTheFile(t *testing.T) {
	for _, tt := range []struct{ command, flag, typed, want string }{
		{"leases", "endpoints", "a:1, b:2", "[http://a:1,http://b:2]"},
		{"leases", "endpoints", " a:1 b:2,\r\n", "[http://a:1,http://b:2]"},
		{"leases", "endpoints", "a:1\r\nb:2\r\n", "[http://a:1,http://b:2]"},
		{"leases", "endpoints", `"a:1", "b:2"`, "[http://a:1,http://b:2]"},
		{"server", "peers", "http://a:1 , http://b:2\nhttp://c:3\n", "[http://a:1,http://b:2,http://c:3]"},
		{"watch", "kind", "lease, kv", "[lease,kv]"},
		{"bench", "clients", "1, 16", "[1,16]"},
		{"guard sql", "protect", "a, order items\r\nb", "[a,order items,b]"},
		{"acquire", "metadata", "a=1, a=2", "[a=2]"},
		{"acquire", "metadata", "a=1, 2", `["a=1, 2"]`},
		{"leases", "auth-token", "\ufeff secret\r\n", "secret"},
		{"leases", "tls-key", "key.pem\r", "key.pem"},
		{"kv put", "token", "41\r\n", "41"},
		{"kv put", "lease", "\n", "\n"},
		{"auth add", "read", "a/\r", "[a/]"},
		{"acquire", "ttl", "1d", "24h0m0s"},
		{"acquire", "wait", "10 s", "10s"},
		{"acquire", "wait", "forever\r", "2562047h47m16.854775807s"},
		{"server", "disk-bound", "2 min", "2m0s"},
	} {
		path := strings.Fields(tt.command)
		check := func(how string, args ...string) {
			t.Helper()
			if got, _, stderr := spelledAs(t, tt.flag, append(path, args...)...); got != tt.want {
				t.Errorf("%s %s %q: got %q, want %q: %s", how, tt.flag, tt.typed, got, tt.want, stderr)
			}
		}
		check("flag", "--"+tt.flag, tt.typed)
		text := "{" + tt.flag + ": " + strconv.QuoteToASCII(tt.typed) + "}"
		for i := len(path) - 1; i >= 0 && tt.command != "leases"; i-- {
			text = "{" + path[i] + ": " + text + "}"
		}
		check("file", "--config", writeConfig(t, text)+"\r")
		t.Setenv(options.Variable(tt.flag), tt.typed)
		check("variable")
		os.Unsetenv(options.Variable(tt.flag))
	}
}

func TestADirectoryThatEndsWithALineBreakIsStillFound(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data\r")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if got, _, _ := spelledAs(t, "data-dir", "server", "--data-dir", dir); got != dir {
		t.Errorf("got %q", got)
	}
}

func TestYAMLValues(t *testing.T) {
	for _, tt := range []struct{ flag, typed, want, warning string }{
		{"max-leases", "1e+06", "1000000", ""}, {"max-leases", "10000.0", "10000", ""}, {"max-data-bytes", "9007199254740991.0", "9007199254740991", ""},
		{"max-leases", "10.5", "", "whole number"}, {"max-leases", "08", "", "whole number"}, {"max-data-bytes", "4503599627370496.5", "", "number of bytes"},
		{"log-json", "yes", "true", ""}, {"insecure-no-auth", "Off", "false", ""},
		{"log-level", "~", "info", "line 1: log-level is empty"}, {"max-client-rate", "null", "0", "is empty"}, {"peers", "[a, null]", "", "plain values"},
	} {
		got, _, stderr := spelledAs(t, tt.flag, "server", "--config", writeConfig(t, "server: {"+tt.flag+": "+tt.typed+"}"))
		if got != tt.want || !strings.Contains(stderr, tt.warning) || tt.warning == "" && stderr != "" {
			t.Errorf("%s: %s: got %q and %q, want %q and %q", tt.flag, tt.typed, got, stderr, tt.want, tt.warning)
		}
	}
}

func TestNoCheckIsSwitchedOffSilently(t *testing.T) {
	for command, flags := range map[string][]string{
		"kv put": {"if-version", "if-absent", "guard", "lease"}, "server": {"auth-file", "tls-client-ca", "raft-tls-ca"}, "guard sql": {"protect"},
		"lock": {"once-per", "once-for", "once-zone", "at-most-once", "conflict-exit-code"},
	} {
		path := strings.Fields(command)
		for _, flag := range flags {
			for _, null := range []string{"null", "~", ""} {
				text := "{" + strings.Join(path, ": {") + ": {" + flag + ": " + null + "}" + strings.Repeat("}", len(path))
				got, code, stderr := spelledAs(t, flag, append(path, "--config", writeConfig(t, text))...)
				refusedLater := null == "" && got == "" && (flag == "guard" || flag == "auth-file") // by the command
				if !refusedLater && (!strings.Contains(stderr, flag) || null != "" && code != exitUsage) {
					t.Errorf("%s: exit %d: %s", text, code, stderr)
				}
			}
			t.Setenv(options.Variable(flag), "")
			if _, _, stderr := spelledAs(t, flag, path...); !strings.Contains(stderr, options.Variable(flag)+" is empty") {
				t.Errorf("%s='': %s", options.Variable(flag), stderr)
			}
			os.Unsetenv(options.Variable(flag))
		}
	}
}

func TestACredentialIsSentCleanAndNeverPrinted(t *testing.T) {
	n := workingNode(t)
	t.Setenv("FENCEPOST_ENDPOINTS", "127.0.0.1:1, "+n.URL)
	t.Setenv("FENCEPOST_AUTH_TOKEN", "SECRET\r\n")
	if code, _, stderr := command(t, "", "acquire", "jobs/a", "--timeout", "20 s"); code != 0 {
		t.Fatalf("exit %d: %s", code, stderr)
	}
	if r, _ := n.last(t); r.Header.Get("Authorization") != "Bearer SECRET" {
		t.Errorf("got %q", r.Header.Get("Authorization"))
	}
	os.Unsetenv("FENCEPOST_AUTH_TOKEN")
	refused := func(want string, args ...string) {
		t.Helper()
		if code, _, stderr := command(t, "", append([]string{"acquire", "jobs/a"}, args...)...); code != exitUsage || !strings.Contains(stderr, want) || strings.Contains(stderr, "SECRET") {
			t.Errorf("%q: exit %d, want %q and no secret: %s", args, code, want, stderr)
		}
	}
	refused("--auth-token has a space", "--auth-token", "SECRET\u200b")
	refused("--auth-token begins with", "--auth-token", "Bearer SECRET")
	refused("--auth-token has only white space", "--auth-token", "\n")
	refused("line 1: auth-token has several lines", "--config", writeConfig(t, "auth-token: |\n  SECRET\n  SECRET\n"))
	refused("unknown key", "--config", writeConfig(t, "{auth-token:SECRET}"))
	refused("two dashes", "-auth-token=SECRET")
	refused("unexpected argument", "--auth-token=", "fp_SECRET"+strings.Repeat("A", 20))
	refused("--endpoints", "--endpoints", "ftp://user:SECRET@127.0.0.1:1")
	t.Setenv("FENCEPOST_ENDPOINTS", "ftp://127.0.0.1:1")
	refused("variable FENCEPOST_ENDPOINTS")
	t.Setenv("FENCEPOST_AUTH_TOKEN", "SECRET SECRET")
	refused("variable FENCEPOST_AUTH_TOKEN")
}

func TestWhatIsTakenLiterallyGetsAWarning(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "auth.yaml")
	for _, args := range [][]string{{"add", "p", "--write", "a/*", "--acquire", "a/,b/", "--read", "cafe\u0301"}, {"list"}, {"can", "p", "write", "a/*"}} {
		code, _, stderr := command(t, "", append([]string{"auth", "--auth-file", file}, args...)...)
		for _, want := range []string{`write "a/*" is taken literally`, `acquire "a/,b/" is taken literally`, "NFC"} {
			if code != 0 || !strings.Contains(stderr, want) {
				t.Errorf("%q: exit %d, want %q: %s", args, code, want, stderr)
			}
		}
	}
	for line, want := range map[string]string{
		"lock cafe\u0301 -- true": "NFC", "acquire \u212b": "NFC", "kv get cafe\u0301": "NFC", "kv put k v --lease cafe\u0301": "NFC",
		"kv list a/*": "no wildcard", "leases /locks": "matches nothing", "watch --prefix a/,b/": "one prefix",
		"kv put caf\u00e9 cafe\u0301": "", "acquire a,b*": "",
	} {
		if _, code, stderr := spelledAs(t, "output", strings.Fields(line)...); code != 0 || !strings.Contains(stderr, want) || want == "" && stderr != "" {
			t.Errorf("%q: exit %d, want %q: %s", line, code, want, stderr)
		}
	}
}
