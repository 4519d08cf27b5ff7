package access

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
)

// typedFile has one principal, p, with the token "t" and these lines.
func typedFile(t *testing.T, lines string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "auth.yaml")
	text := "node_secret: " + strings.Repeat("s", minSecretLength) + "\nprincipals:\n  p:\n    token_sha256: |\n      " + Hash("t") + "\n    " + lines + "\n"
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestOnePrefixStandsForAList(t *testing.T) {
	for line, want := range map[string][]string{
		"read: a/": {"a/"}, "read: 2026": {"2026"}, "read: |\n      a/": {"a/"}, "write: &x a/\n    read: *x": {"a/"}, `read: [a/, ""]`: {"a/", ""},
		"read:": nil, "read: null": nil, "read: [~]": nil, "read:\n      -": nil,
	} {
		path := typedFile(t, line)
		if err := Edit(path, func(p *Policy) error { p.Principals["q"] = &Principal{Certificate: "q"}; return nil }); err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		p, err := Load(path)
		if err != nil || p.ByToken("t") != "p" || !slices.Equal(p.Principals["p"].Read, want) {
			t.Errorf("%q: got %+v, %v, want %q", line, p, err, want)
		}
		if text, _ := os.ReadFile(path); !strings.Contains(string(text), line) {
			t.Errorf("%q was rewritten:\n%s", line, text)
		}
	}
	for line, want := range map[string]string{`read: ""`: "no prefix", "read: true": "no prefix", "raed: a/": "raed", "read: {a: b}": "line 6"} {
		if _, err := Load(typedFile(t, line)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", line, err, want)
		}
	}
}

func TestPrefixesThatAreTakenLiterallyAreLogged(t *testing.T) {
	for prefix, want := range map[string]string{
		"a/*": "no wildcard", "a/,b/": "one prefix", "a/ b/": "one prefix", "/a": "matches nothing", "a ": "white space", "cafe\u0301": "NFC",
		"a/": "", "caf\u00e9 x/": "",
	} {
		var log strings.Builder
		s, err := Open(typedFile(t, fmt.Sprintf("write: %q", prefix)), hclog.New(&hclog.LoggerOptions{Output: &log}))
		if err != nil || !s.Policy().Allows("p", Write, prefix) || s.Policy().Allows("p", Write, "b/") {
			t.Fatalf("%q: it is not taken literally: %v", prefix, err)
		}
		if got := log.String(); !strings.Contains(got, want) || (want == "") != (got == "") {
			t.Errorf("%q: got %q, want %q", prefix, got, want)
		}
	}
}

func TestErrorsDoNotQuoteSecrets(t *testing.T) {
	for _, text := range []string{"SECRETSECRETSECRET", "node_secret:SECRET", "{node_secret:SECRET}", "node_secret: *SECRET", "node_secret: !!int SECRET", "principals: {p: SECRET}"} {
		path := filepath.Join(t.TempDir(), "auth.yaml")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := Load(path); err == nil || strings.Contains(err.Error(), "SEC") || strings.Contains(err.Error(), "node_se...") {
			t.Errorf("%q: got %v", text, err)
		}
	}
}
