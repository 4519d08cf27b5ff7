package dbserver

import (
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
)

// initialize makes the data directory. Copying is much faster than initializing, so all suites
// share a template in the user's cache directory. It keeps one of each dialect: the one last made.
func (s *Server) initialize(user string, command ...string) {
	s.T.Helper()
	cache, err := os.UserCacheDir()
	s.check(err)
	cache = filepath.Join(cache, "fencepost-tests")
	s.check(os.MkdirAll(cache, 0o700))
	dir := filepath.Join(cache, string(s.Dialect))

	lock, err := os.Create(dir + ".lock")
	s.check(err)
	defer lock.Close()
	s.check(syscall.Flock(int(lock.Fd()), syscall.LOCK_EX))

	template := filepath.Join(dir, s.templateName(command))
	if _, err := os.Stat(template); err == nil {
		s.must(exec.Command("cp", "-a", template, s.Dir+"/data"))
		return
	}
	s.must(s.as(user, command...))
	s.check(os.RemoveAll(dir))
	s.check(os.Mkdir(dir, 0o700))
	s.must(exec.Command("cp", "-a", s.Dir+"/data", template+".partial"))
	s.check(os.Rename(template+".partial", template))
}

// templateName changes with the command, its program, and the locale, which initdb stores.
func (s *Server) templateName(command []string) string {
	s.T.Helper()
	program, err := os.Stat(command[0])
	s.check(err)
	words := strings.ReplaceAll(strings.Join(command, " "), s.Dir, "")
	inputs := fmt.Appendln(nil, words, program.ModTime().UnixNano(), os.Getenv("LANG"), os.Getenv("LC_ALL"))
	return fmt.Sprintf("%x", sha256.Sum256(inputs))
}

func (s *Server) check(err error) {
	s.T.Helper()
	if err != nil {
		s.T.Fatal(err)
	}
}
