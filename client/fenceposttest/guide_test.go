package fenceposttest_test

import (
	"os"
	"strconv"
	"strings"
	"testing"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/clienttest"
	"fencepost/scripts/testkit/testdocs"
)

// The module has no go.sum and no network, so the fixture needs no third party's code.
func TestTheGuidesExamplePassesInAnotherModule(t *testing.T) {
	if testing.Short() {
		t.Skip("slow: starts the compiler")
	}
	t.Parallel()
	s := clienttest.NewShell(t)
	bin := t.TempDir()
	s.Env = append(os.Environ(), "GOWORK=off", "FENCEPOST_BIN=", "GOBIN="+bin, "PATH="+bin+":"+os.Getenv("PATH"))
	install := strings.TrimPrefix(testdocs.Blocks(t, "docs/operations/install.md", "With Go alone", "console")[0].Text, "$ ")
	s.Run("sh", "-c", strings.Replace(install, "/path/to/fencepost", `"$0"`, 1), checkout.Root(t))
	s.Run(bin+"/fencepost", "--help")
	s.Env = append(s.Env, "GOPROXY=off")
	s.Write("go.mod", "module example.com/report\n\ngo 1.27.0\n\nrequire fencepost v0.0.0\n\nreplace fencepost => "+strconv.Quote(checkout.Root(t))+"\n")
	s.Write("report_test.go", checkout.Read(t, "client/fenceposttest/testdata/report_test.go"))
	if out := s.Run("go", "test", "-v", "-vet=off", "-ldflags=-w"); !strings.Contains(out, "--- PASS: TestALateWriteIsRefused") {
		t.Errorf("got:\n%s", out)
	}
}
