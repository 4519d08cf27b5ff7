package access

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
)

func secrets(letters string) (all []string) {
	for _, l := range letters {
		all = append(all, strings.Repeat(string(l), minSecretLength))
	}
	return all
}

// withSecrets has one secret, or an old and a new one.
func withSecrets(letters string) *Policy {
	p, all := policy(), secrets(letters)
	if p.NodeSecret = all[len(all)-1]; len(all) > 1 {
		p.OldNodeSecret = all[0]
	}
	return p
}

func TestEachTokenExpiresByItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path, p := filepath.Join(t.TempDir(), "auth.yaml"), New()
		p.Principals["a"] = &Principal{
			TokenHash: Hash("new"), TokenExpires: time.Now().Add(2 * time.Hour),
			OldTokenHash: strings.ToUpper(Hash("old")), OldTokenExpires: time.Now().Add(time.Hour).In(time.FixedZone("", 7200)),
		}
		if err := Save(path, p); err != nil {
			t.Fatal(err)
		}
		p, err := Load(path)
		if err != nil {
			t.Fatal(err)
		}
		for hours, want := range []string{"a,a", ",a", ","} {
			if got := p.ByToken("old") + "," + p.ByToken("new"); got != want {
				t.Errorf("after %d hours: got %q, want %q", hours, got, want)
			}
			time.Sleep(time.Hour)
		}
		if got := p.Warnings(); len(got) != 1 || !strings.Contains(got[0].Error(), "expired") {
			t.Errorf("warnings: %v", got)
		}
	})
}

func TestMistakesInARotationAreRefused(t *testing.T) {
	path, a, b := filepath.Join(t.TempDir(), "auth.yaml"), Hash("a"), Hash("b")
	for text, want := range map[string]string{
		"old_node_secret: short":                                                                                "old_node_secret must have",
		"old_node_secret: " + secrets("A")[0]:                                                                   "differ from node_secret",
		"principals: {x: {token_sha256: " + a + ", old_token_sha256: abc}}":                                     "old_token_sha256 must be",
		"principals: {x: {token_sha256: " + a + ", old_token_sha256: " + a + "}}":                               "the same token",
		"principals: {x: {token_sha256: " + a + ", old_token_sha256: " + b + "}, y: {token_sha256: " + b + "}}": "the same token",
		"principals: {x: {token_sha256: " + a + ", old_token_expires: 2030-01-01}}":                             "needs old_token_sha256",
		"principals: {x: {certificate: c, token_expires: 2030-01-01}}":                                          "needs token_sha256",
		"principals: {x: {token_sha256: " + a + ", token_expires: soon}}":                                       "token_expires must be a time",
	} {
		if err := os.WriteFile(path, []byte("node_secret: "+secrets("A")[0]+"\n"+text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := Load(path); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}

func TestWhichSecretsARunningNodeAccepts(t *testing.T) {
	for _, tt := range []struct {
		files, want string
		warns       bool
	}{
		{"A AB", "AB", false},
		{"A AB B", "B", false},
		{"A AB A", "A", false},
		{"A AB BC", "BC", false},
		{"A B", "AB", true}, // a plain edit
		{"A B B", "AB", true},
		{"A B A", "A", false},
		{"A B AB B", "B", false},
		{"A B BC", "BC", false},
		{"A B C D E", "ABCE", true},
	} {
		path := filepath.Join(t.TempDir(), "auth.yaml")
		var s *Source
		for i, letters := range strings.Fields(tt.files) {
			p := withSecrets(letters)
			p.Principals["ops"].Read = secrets("12345")[:i] // no two files are equal
			err := Save(path, p)
			if s == nil && err == nil {
				s, err = Open(path, hclog.NewNullLogger())
			}
			if err != nil {
				t.Fatal(err)
			}
			s.reload()
		}
		if got := s.NodeSecrets(); !slices.Equal(got, secrets(tt.want)) || (s.Rejected() != nil) != tt.warns {
			t.Errorf("after %s: accepts %v, want %s; warning: %v", tt.files, got, tt.want, s.Rejected())
		}
	}
}

func TestNodesNeedOneSecretInCommon(t *testing.T) {
	r := Request{Method: "GET", Host: "n1", Target: "/", Principal: "p"}
	for _, tt := range []struct{ from, to, want string }{
		{"A", "AB", "A"}, {"AB", "A", "A"}, {"AB", "AB", "B"}, {"AB", "B", "B"}, {"B", "AB", "B"}, {"A", "B", ""}, {"AB", "CD", ""},
	} {
		got, err := withSecrets(tt.to).Check(withSecrets(tt.from).Prove(r, "client:1", nil), r, http.NoBody)
		if (err == nil) != (tt.want != "") || err == nil && (got.Secret != secrets(tt.want)[0] || got.Client != "client:1") {
			t.Errorf("from %s to %s: %+v, %v", tt.from, tt.to, got, err)
		}
	}
	if _, err := withSecrets("A").Check(Proof{Basic: withSecrets("AB").Prove(r, "", nil).Basic}, r, http.NoBody); err != nil {
		t.Errorf("a node that checks only the basic proof: %v", err)
	}
	changed := withSecrets("A").Prove(r, "client:1", nil)
	changed.Client = "other:1"
	if got, err := withSecrets("A").Check(changed, r, http.NoBody); err != nil || got.Client != "" {
		t.Errorf("an address that was not signed: %+v, %v", got, err)
	}
}

func TestARotationKeepsComments(t *testing.T) {
	file := func(secretLines, tokenLines string) string {
		return "# top\n" + secretLines + "\n# people\nprincipals:\n  a: # job\n" + tokenLines + "    read: [x] # why\n"
	}
	a, b := secrets("A")[0], secrets("B")[0]
	steps := []string{
		file("node_secret: "+a+" # vault\n", "    token_sha256: "+Hash("1")+" # hash\n"),
		file("node_secret: "+b+" # vault\nold_node_secret: "+a+"\n",
			"    token_sha256: "+Hash("2")+" # hash\n    old_token_sha256: "+Hash("1")+"\n    old_token_expires: 2030-01-01T00:00:00Z\n"),
		file("node_secret: "+b+" # vault\n", "    token_sha256: "+Hash("2")+" # hash\n"),
	}
	path := filepath.Join(t.TempDir(), "auth.yaml")
	for i, want := range steps[1:] {
		if err := os.WriteFile(path, []byte(want), 0o600); err != nil {
			t.Fatal(err)
		}
		p, err := Load(path)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := rewrite(steps[i], p); err != nil || got != want {
			t.Errorf("got %v and\n%s\nwant\n%s", err, got, want)
		}
	}
}
