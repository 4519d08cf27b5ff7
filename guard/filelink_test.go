package guard

import (
	"os"
	"path/filepath"
	"testing"
)

func TestWriteFileFollowsALinkToANewFile(t *testing.T) {
	dir := t.TempDir()
	link := filepath.Join(dir, "link")
	if err := os.Symlink("file", link); err != nil {
		t.Fatal(err)
	}
	err := WriteFile(t.Context(), link, []byte("data"), 0o600, Token{Lease: "l", Number: 1})
	if got, _ := os.ReadFile(filepath.Join(dir, "file")); err != nil || string(got) != "data" {
		t.Errorf("the link's target has %q, %v", got, err)
	}
}
