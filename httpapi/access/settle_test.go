package access

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
)

func TestHalfOfACopyRevokesNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "auth.yaml")
		write := func(text string) {
			if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		half := "node_secret: " + NewSecret() + "\nprincipals:\n  a: {certificate: a}\n"
		whole := half + "  b: {certificate: b, admin: true}\n"
		write(whole)
		s, err := Open(path, hclog.NewNullLogger())
		if err != nil {
			t.Fatal(err)
		}
		changed := s.Changed()
		go s.Run(t.Context())

		write(half)
		time.Sleep(reloadEvery + settleTime/2)
		write(strings.Replace(whole, "certificate: a", "certificate: new", 1))
		<-changed
		if p := s.Policy(); !p.Allows("b", Admin, "") || p.ByCertificate("new") != "a" {
			t.Errorf("the first change has the principals %v", p.Principals)
		}
	})
}
