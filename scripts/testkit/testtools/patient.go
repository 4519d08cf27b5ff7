package testtools

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
)

// PatientProgram returns the path of a fencepost binary whose lock has minutes to note a failed start, or the
// end of a run. The real one drops such a note after a second or two, so a stall would fail a test that relies on it.
func PatientProgram(t testing.TB) string {
	t.Helper()
	path, err := patientProgram()
	if err != nil {
		t.Fatal(err)
	}
	return path
}

var patientProgram = sync.OnceValues(func() (string, error) {
	root, err := sourceRoot()
	if err != nil {
		return "", err
	}
	path := filepath.Join(root, "bin/test/patient/fencepost")
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return "", err
	}
	// The lock keeps one package's tests from starting a program that another's are still writing.
	cmd := exec.Command("flock", path+".lock", "go", "build", "-buildvcs=false", "-ldflags=-w",
		"-overlay", "cmd/fencepost/testdata/patient/overlay.json", "-o", path, "./cmd/fencepost")
	cmd.Dir = root
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("building the patient fencepost: %w\n%s", err, out)
	}
	return path, nil
})
