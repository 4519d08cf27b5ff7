package access

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
)

func TestANodeWarnsOfInvisibleCharactersAtItsStartAndAtAReload(t *testing.T) {
	secret := NewSecret()
	path := filepath.Join(t.TempDir(), "auth.yaml")
	text := "node_secret: " + secret + "\u200b\nprincipals:\n  x:\n    certificate: x\n"
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	var log strings.Builder
	s, err := Open(path, hclog.New(&hclog.LoggerOptions{Output: &log}))
	if err != nil || !strings.Contains(log.String(), "line 1 has an invisible character (U+200B)") {
		t.Fatalf("at the start: got %v, and the log %q", err, log.String())
	}

	if err := os.WriteFile(path, []byte(text+"    # never\u2028    admin: true\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	err = s.Reload()

	if got := log.String(); err != nil || !strings.Contains(got, "line 5 has an invisible character (U+2028)") || strings.Contains(got, secret) {
		t.Errorf("at a reload: got %v, and the log %q", err, got)
	}
	if p := s.Policy(); !p.Principals["x"].Admin || p.NodeSecret != secret+"\u200b" {
		t.Error("the file has changed its meaning")
	}
}

func TestAnEmptyOrPastedFileIsRefusedWithItsCause(t *testing.T) {
	for text, want := range map[string]string{
		"":                          "is empty",
		"\ufeff\r\n":                "is empty",
		"# a comment\n---\n":        "is empty",
		"principals: {}\n":          "node_secret must have",
		"```yaml\nnode_secret: a\n": "line 1 is the fence of a Markdown code block",
	} {
		path := filepath.Join(t.TempDir(), "auth.yaml")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := Load(path); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}
