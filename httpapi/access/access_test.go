package access

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
)

func policy() *Policy {
	p := New()
	p.Principals["payroll"] = &Principal{
		TokenHash: Hash("s3cret"), Read: []string{""}, Acquire: []string{"payroll"}, Write: []string{"salary/", "bonus"}, Watch: []string{"salary/"},
	}
	p.Principals["ops"] = &Principal{Certificate: "ops.example.com", Admin: true}
	return p
}

func TestWhoMayDoWhat(t *testing.T) {
	p := policy()
	for _, tt := range []struct {
		who  string
		what Action
		name string
		want bool
	}{
		{"payroll", Read, "anything", true},
		{"payroll", Read, "", true}, // all names
		{"payroll", Acquire, "payroll", true},
		{"payroll", Acquire, "payroll/2026", true},
		{"payroll", Acquire, "pay", false},
		{"payroll", Acquire, "", false},
		{"payroll", Write, "salary/7", true},
		{"payroll", Write, "salary", false}, // the prefix has a slash
		{"payroll", Write, "payroll", false},
		{"payroll", Watch, "salary/", true},
		{"payroll", Watch, "", false},
		{"payroll", Admin, "", false},
		{"ops", Admin, "", true},
		{"ops", Read, "x", false}, // an admin of the cluster reads no data
		{"nobody", Read, "x", false},
		{"", Read, "x", false},
	} {
		if got := p.Allows(tt.who, tt.what, tt.name); got != tt.want {
			t.Errorf("%q may %s %q: %t", tt.who, tt.what, tt.name, got)
		}
	}
}

func TestWhoItIs(t *testing.T) {
	p := policy()
	if err := p.validate(); err != nil {
		t.Fatal(err)
	}
	for token, want := range map[string]string{"s3cret": "payroll", "S3cret": "", "": "", Hash("s3cret"): ""} {
		if got := p.ByToken(token); got != want {
			t.Errorf("token %q is %q's, want %q", token, got, want)
		}
	}
	for name, want := range map[string]string{"ops.example.com": "ops", "": "", "payroll": ""} {
		if got := p.ByCertificate(name); got != want {
			t.Errorf("certificate %q is %q's, want %q", name, got, want)
		}
	}
}

// What one node signs, another takes, and nothing else.
func TestNodesSignTheirRequests(t *testing.T) {
	p, other := policy(), policy()
	r := Request{"POST", "n1:7001", "/v1/txn", "payroll"}
	proof := p.Prove(r, "", []byte("body")).Basic
	if strings.Contains(proof, p.NodeSecret) {
		t.Error("the proof has the secret")
	}
	read := func(p *Policy, proof string, r Request, body string) error {
		proven, err := p.Check(Proof{Basic: proof}, r, io.NopCloser(strings.NewReader(body)))
		if err == nil {
			_, err = io.ReadAll(proven.Body)
		}
		return err
	}
	if err := read(p, proof, r, "body"); err != nil {
		t.Error(err)
	}
	for name, err := range map[string]error{
		"another body":      read(p, proof, r, "other"),
		"no body":           read(p, proof, r, ""),
		"another node":      read(p, proof, Request{r.Method, "n2:7001", r.Target, r.Principal}, "body"),
		"another principal": read(p, proof, Request{r.Method, r.Host, r.Target, "ops"}, "body"),
		"another call":      read(p, proof, Request{r.Method, r.Host, "/v1/renew", r.Principal}, "body"),
		"another secret":    read(other, proof, r, "body"),
		"a later time":      read(p, "9"+proof, r, "body"),
		"no proof":          read(p, "", r, "body"),
	} {
		if err == nil {
			t.Errorf("%s is taken", name)
		}
	}
}

// The file is checked as a whole, and every mistake in it is named.
func TestFileIsValidatedWhole(t *testing.T) {
	secret := strings.Repeat("x", minSecretLength)
	hash := Hash("a")
	for _, tt := range []struct{ text, want string }{
		{"node_secret: short", "at least 32"},
		{"node_secret: " + secret + "\nprincipal: {}", "principal"},
		{"node_secret: " + secret + "\nprincipals: {a: {reed: [x], token_sha256: " + hash + "}}", "reed"},
		{"node_secret: " + secret + "\nprincipals: {a: {read: [x]}}", "token_sha256 or certificate is missing"},
		{"node_secret: " + secret + "\nprincipals: {a: }", "token_sha256 or certificate is missing"},
		{"node_secret: " + secret + "\nprincipals: {a: {token_sha256: abc}}", "64 hexadecimal digits"},
		{"node_secret: " + secret + "\nprincipals: {a b: {certificate: x}}", "without spaces"},
		{"node_secret: " + secret + "\nprincipals: {a: {token_sha256: " + hash + "}, b: {token_sha256: " + hash + "}}", "the same token"},
		{"", "node_secret"},
	} {
		path := filepath.Join(t.TempDir(), "auth.yaml")
		if err := os.WriteFile(path, []byte(tt.text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := Load(path); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s\ngot %v, want %q", tt.text, err, tt.want)
		}
	}
}

// Changes at the same time are all kept, and a link stays one.
func TestEditsDoNotLoseEachOther(t *testing.T) {
	dir := t.TempDir()
	path, link := filepath.Join(dir, "real.yaml"), filepath.Join(dir, "auth.yaml")
	if err := Save(path, New()); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink("real.yaml", link); err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	for i := range 20 {
		wg.Go(func() {
			err := Edit([]string{path, link}[i%2], func(p *Policy) error {
				p.Principals[fmt.Sprint("p", i)] = &Principal{TokenHash: Hash(fmt.Sprint(i))}
				return nil
			})
			if err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if p, err := Load(path); err != nil || len(p.Principals) != 20 {
		t.Errorf("%d of 20 are left, %v", len(p.Principals), err)
	}
	if info, err := os.Lstat(link); err != nil || info.Mode()&os.ModeSymlink == 0 {
		t.Errorf("the link is %v, %v", info, err)
	}
}

func TestFileIsForItsOwnerAlone(t *testing.T) {
	path := filepath.Join(t.TempDir(), "auth.yaml")
	if err := Save(path, policy()); err != nil {
		t.Fatal(err)
	}
	p, err := Load(path)
	if err != nil || !p.Allows("payroll", Write, "bonus") || p.NodeSecret == "" {
		t.Fatalf("%+v, %v", p, err)
	}
	text, err := os.ReadFile(path)
	if err != nil || strings.Contains(string(text), "s3cret") {
		t.Errorf("the file has the token itself: %s, %v", text, err)
	}
	if err := os.Chmod(path, 0o644); err != nil {
		t.Fatal(err)
	}
	if _, err := Load(path); err == nil || !strings.Contains(err.Error(), "chmod 600") {
		t.Errorf("readable for others: %v", err)
	}
}

// A changed file counts at once, an invalid one never.
func TestReload(t *testing.T) {
	path := filepath.Join(t.TempDir(), "auth.yaml")
	p := policy()
	if err := Save(path, p); err != nil {
		t.Fatal(err)
	}
	s, err := Open(path, hclog.NewNullLogger())
	if err != nil {
		t.Fatal(err)
	}
	touch := func(at time.Time) {
		t.Helper()
		if err := os.Chtimes(path, at, at); err != nil {
			t.Fatal(err)
		}
		s.reload()
	}
	delete(p.Principals, "payroll")
	if err := Save(path, p); err != nil {
		t.Fatal(err)
	}
	touch(time.Unix(1, 0))
	if s.Policy().Allows("payroll", Read, "x") {
		t.Error("a removed principal still may read")
	}
	if err := os.WriteFile(path, []byte("principals: ["), 0o600); err != nil {
		t.Fatal(err)
	}
	touch(time.Unix(2, 0))
	if !s.Policy().Allows("ops", Admin, "") {
		t.Error("an invalid file has taken permissions away")
	}
	// A file that others could read counts once its mode is right, without another change.
	delete(p.Principals, "ops")
	if err := Save(path, p); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(path, 0o644); err != nil {
		t.Fatal(err)
	}
	touch(time.Unix(3, 0))
	if err := os.Chmod(path, 0o600); err != nil {
		t.Fatal(err)
	}
	s.reload()
	if s.Policy().Allows("ops", Admin, "") {
		t.Error("a removed principal still is an admin after 'chmod 600'")
	}
}
