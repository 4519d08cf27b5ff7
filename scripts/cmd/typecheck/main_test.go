package main

import (
	"os"
	"strings"
	"testing"
)

func TestACallThatOneSystemLacksIsFound(t *testing.T) {
	t.Chdir(t.TempDir())
	for name, text := range map[string]string{
		"go.mod":    "module example\n",
		"a_test.go": "package example\n\nimport \"syscall\"\n\nvar _ = syscall.Mount\n",
		"kill.go":   "package example\n\nimport \"syscall\"\n\nfunc f() { _ = syscall.Kill }\n",
	} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := run([]string{"darwin/arm64", "."}); err != nil {
		t.Error(err)
	}
	if err := run([]string{"darwin/arm64", "-test", "."}); err == nil || !strings.Contains(err.Error(), "syscall.Mount") {
		t.Errorf("got %v, want an error about the test's syscall.Mount", err)
	}
	if err := run([]string{"windows/amd64", "."}); err == nil || !strings.Contains(err.Error(), "syscall.Kill") {
		t.Errorf("got %v, want an error about syscall.Kill", err)
	}
}
