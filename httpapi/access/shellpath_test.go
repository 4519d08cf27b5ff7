package access

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestTheAdvisedChmodWorksAsCopied(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "it's my $file.yaml")
	if err := errors.Join(os.WriteFile(path, nil, 0o600), os.Chmod(path, 0o644)); err != nil {
		t.Fatal(err)
	}
	_, refusal := Load(path)
	_, advice, _ := strings.Cut(fmt.Sprint(refusal), "Run: ")
	if out, err := exec.CommandContext(t.Context(), "sh", "-c", advice).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", advice, err, out)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the advice in %q did not set mode 600 (%v)", refusal, err)
	}
}
