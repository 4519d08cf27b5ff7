package datadir

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestAnotherFormatIsRefusedWithAdvice(t *testing.T) {
	for format, advice := range map[int]string{1: "fencepost snapshot restore", Version + 1: "run the version that wrote it"} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "node.json"), fmt.Appendf(nil, `{"version":%d,"name":"n1","id":"n1-1"}`, format), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := ReadIdentity(dir); err == nil || !strings.Contains(err.Error(), advice) {
			t.Errorf("format %d: got %v, want %q", format, err, advice)
		}
	}
}
