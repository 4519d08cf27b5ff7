// Package testtools is for tests that run other processes. It builds fencepost, reserves ports,
// and finds programs that a developer's machine may not have.
package testtools

import (
	"os"
	"os/exec"
	"runtime"
	"testing"
)

// All says that FENCEPOST_TEST_TOOLS=all is set, as CI does: every tool and every database
// is used, and one that is missing is a failure.
func All() bool { return os.Getenv("FENCEPOST_TEST_TOOLS") == "all" }

// Missing skips a test for want of a tool, or fails it if all tools have to be there.
func Missing(t testing.TB, what string) {
	t.Helper()
	if All() {
		t.Fatal(what)
	}
	t.Skip(what)
}

// Need says that the test runs these programs.
func Need(t testing.TB, programs ...string) {
	t.Helper()
	for _, p := range programs {
		if _, err := exec.LookPath(p); err != nil {
			Missing(t, "needs "+p+", which is not installed")
		}
	}
}

// NeedLinux skips the test on other systems, which lack the named feature.
func NeedLinux(t testing.TB, feature string) {
	t.Helper()
	if runtime.GOOS != "linux" {
		t.Skip("needs Linux, for " + feature)
	}
}

// Terraform is the path of terraform, or else of OpenTofu's tofu.
func Terraform(t testing.TB) string {
	t.Helper()
	for _, name := range []string{"terraform", "tofu"} {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	Missing(t, "needs terraform or tofu, which are not installed")
	return ""
}
