package server

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"

	"fencepost/httpapi/access"
)

func TestThePermissionsAreDigestedOnceForEachVersion(t *testing.T) {
	path := filepath.Join(t.TempDir(), "auth.yaml")
	write := func(principal string) {
		text := fmt.Sprintf("node_secret: %s\nprincipals: {%s: {certificate: x}}\n", strings.Repeat("s", 40), principal)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("a")
	source, err := access.Open(path, hclog.NewNullLogger())
	if err != nil {
		t.Fatal(err)
	}
	digest := cachedDigest(source)
	before := digest()
	if got := testing.AllocsPerRun(100, func() { digest() }); got > 1 {
		t.Errorf("a repeated digest makes %v allocations", got)
	}

	write("b")
	if err := source.Reload(); err != nil {
		t.Fatal(err)
	}
	if got, want := digest(), source.Policy().Digest(); got != want || got == before {
		t.Errorf("after a reload the digest is %s, want %s; before, it was %s", got, want, before)
	}
}
