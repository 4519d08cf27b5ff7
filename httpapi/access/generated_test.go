package access

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestAnExpiryIsReadAsLibrariesWriteIt(t *testing.T) {
	want := time.Date(2030, 1, 31, 0, 0, 0, 0, time.UTC)
	for _, text := range []string{
		"2030-01-31 00:00:00+00:00",
		"2030-01-31 00:00:00.000000000 Z",
		"2030-01-31 02:00:00.000000000 +02:00",
		"2030-01-31T00:00:00",
		"2030-01-31T00:00:00.000Z",
		"'2030-01-31'",
		"'2030-01-30 19:00:00 -0500'",
		`!!timestamp "2030-01-31 01:00:00+01"`,
	} {
		p, err := Load(typedFile(t, "token_expires: &at "+text+"\n    old_token_expires: *at\n    old_token_sha256: "+Hash("old")))
		if err != nil {
			t.Errorf("%s: %v", text, err)
		} else if got := p.Principals["p"]; !got.TokenExpires.Equal(want) || !got.OldTokenExpires.Equal(want) {
			t.Errorf("%s: got %v and %v, want %v", text, got.TokenExpires, got.OldTokenExpires, want)
		}
	}
}

func TestPrefixesAreReadAsLibrariesWriteThem(t *testing.T) {
	for text, want := range map[string][]string{
		"!!set {a/: null, b/: null}": {"a/", "b/"},
		"!!python/tuple [a/]":        {"a/"},
		"{  }":                       nil,
	} {
		p, err := Load(typedFile(t, "read: "+text))
		if err != nil {
			t.Errorf("%s: %v", text, err)
		} else if got := p.Principals["p"].Read; !slices.Equal(got, want) || len(p.Warnings()) > 0 {
			t.Errorf("%s: got %q with the warnings %v, want %q", text, got, p.Warnings(), want)
		}
	}
}

func TestAValueWithoutOneMeaningIsRefused(t *testing.T) {
	for _, line := range []string{
		"token_expires: '2030-01-31T18:00:00'",
		"token_expires: 2030-01-31 18:00:00 CST",
		"token_expires: 2030-02-31 18:00:00 Z",
		"read: {a/: null}",
		"read: !!set {a/: false}",
	} {
		if _, err := Load(typedFile(t, line)); err == nil {
			t.Errorf("%s is accepted", line)
		}
	}
}

func TestAFileMayDeclareYAML12(t *testing.T) {
	for _, head := range []string{"%YAML 1.2\n", "\ufeff# generated\n\n%YAML 1.2 # by a script\n"} {
		secret := NewSecret()
		text := head + "---\nnode_secret: " + secret + "\nprincipals:\n  p: {certificate: '%YAML 1.2'} # stays\n"
		path := filepath.Join(t.TempDir(), "auth.yaml")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		p, err := Load(path)
		if err != nil {
			t.Fatal(err)
		}
		if got := p.Principals["p"].Certificate; got != "%YAML 1.2" {
			t.Errorf("the value has become %q", got)
		}

		p.NodeSecret = NewSecret()
		got, err := rewrite(text, p)

		if want := strings.Replace(text, secret, p.NodeSecret, 1); err != nil || got != want {
			t.Errorf("got %q, %v, want %q", got, err, want)
		}
	}
}
