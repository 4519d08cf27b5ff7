package fenceposttest_test

import (
	"os"
	"strconv"
	"strings"
	"testing"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/clienttest"
	"fencepost/scripts/testkit/testtools"
)

// The module has no go.sum and no network, so the fixture needs no third party's code.
func TestTheGuidesExamplePassesInAnotherModule(t *testing.T) {
	if testing.Short() {
		t.Skip("slow: starts the compiler")
	}
	t.Parallel()
	s := clienttest.NewShell(t)
	s.Env = append(os.Environ(), "GOWORK=off", "GOPROXY=off", "FENCEPOST_BIN="+testtools.SharedProgram(t))
	s.Write("go.mod", "module example.com/report\n\ngo 1.26.0\n\nrequire fencepost v0.0.0\n\nreplace fencepost => "+strconv.Quote(checkout.Root(t))+"\n")
	s.Write("report_test.go", checkout.Read(t, "client/fenceposttest/testdata/report_test.go"))
	if out := s.Run("go", "test", "-v", "-vet=off", "-ldflags=-w"); !strings.Contains(out, "--- PASS: TestALateWriteIsRefused") {
		t.Errorf("got:\n%s", out)
	}
}
