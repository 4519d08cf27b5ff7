// Package clienttest tests a client in another language from outside, as its users meet it.
package clienttest

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fencepost/scripts/testkit/testdocs"
)

// A Shell runs programs in a directory outside the checkout.
type Shell struct {
	T   *testing.T
	Dir string
	Env []string
}

func NewShell(t *testing.T) *Shell {
	return &Shell{t, t.TempDir(), []string{"PATH=" + os.Getenv("PATH"), "HOME=" + t.TempDir()}}
}

func (s *Shell) Try(args ...string) (string, error) {
	cmd := exec.CommandContext(s.T.Context(), args[0], args[1:]...)
	cmd.Dir, cmd.Env = s.Dir, s.Env
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

func (s *Shell) Run(args ...string) string {
	s.T.Helper()
	out, err := s.Try(args...)
	if err != nil {
		s.T.Fatalf("%q: %v\n%s", args, err, out)
	}
	return out
}

func (s *Shell) Expect(want string, args ...string) {
	s.T.Helper()
	if got := s.Run(args...); got != want {
		s.T.Errorf("%q printed %q, want %q", args, got, want)
	}
}

func (s *Shell) Write(name, text string) {
	s.T.Helper()
	if err := os.WriteFile(filepath.Join(s.Dir, name), []byte(text), 0o600); err != nil {
		s.T.Fatal(err)
	}
}

// WriteExamples saves a page's code blocks in one language, which must be as many as the names.
func (s *Shell) WriteExamples(page, language string, names ...string) {
	s.T.Helper()
	examples := testdocs.Blocks(s.T, page, "", language)
	if len(examples) != len(names) {
		s.T.Fatalf("%s has %d examples, want %d", page, len(examples), len(names))
	}
	for i, name := range names {
		s.Write(name, examples[i].Text)
	}
}
