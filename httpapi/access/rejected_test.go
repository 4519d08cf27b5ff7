package access

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
)

// The modification time never changes here, as with chmod or 'cp -p'.
func TestARejectedFileIsReportedUntilRepaired(t *testing.T) {
	path, p := filepath.Join(t.TempDir(), "auth.yaml"), policy()
	sameTime := func() error { return os.Chtimes(path, time.Unix(1, 0), time.Unix(1, 0)) }
	save := func(p *Policy) error { return errors.Join(os.RemoveAll(path), Save(path, p), sameTime()) }
	if err := save(p); err != nil {
		t.Fatal(err)
	}
	s, err := Open(path, hclog.NewNullLogger())
	if err != nil {
		t.Fatal(err)
	}
	after := func(err error) error {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		s.reload()
		s.reload()
		return s.Rejected()
	}
	for want, fault := range map[string]func() error{
		"principls":    func() error { return errors.Join(os.WriteFile(path, []byte("principls: {}"), 0o600), sameTime()) },
		"chmod 600":    func() error { return os.Chmod(path, 0o644) },
		"no such file": func() error { return os.Remove(path) },
		path:           func() error { return errors.Join(os.Remove(path), os.Mkdir(path, 0o700)) },
		"node_secret":  func() error { return save(New()) },
	} {
		if err := after(fault()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q in it", err, want)
		}
		if err := after(save(p)); err != nil {
			t.Errorf("repaired after %q: %v", want, err)
		}
	}
	delete(p.Principals, "ops")
	if err := after(save(p)); err != nil || s.Policy().Allows("ops", Admin, "") {
		t.Errorf("a revocation was not noticed: %v", err)
	}
}
