package dbserver

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	"fencepost/guard"
)

// mainPrograms tell the installations apart: MariaDB also has the names of MySQL's other programs.
var mainPrograms = map[guard.Dialect]string{guard.Postgres: "postgres", guard.MariaDB: "mariadbd", guard.MySQL: "mysqld", guard.SQLite: "sqlite3"}

// Installed returns an error that says what to install, unless the machine has this database.
func Installed(d guard.Dialect) error {
	_, err := programDir(d)
	return err
}

// programDir looks through PATH, and then where Debian puts the servers.
// To test another version, put its directory first in PATH.
func programDir(d guard.Dialect) (string, error) {
	postgres, err := filepath.Glob("/usr/lib/postgresql/*/bin")
	if err != nil {
		return "", err
	}
	slices.Reverse(postgres) // the newest first
	for _, dir := range slices.Concat(filepath.SplitList(os.Getenv("PATH")), postgres, []string{"/usr/sbin"}) {
		path, err := filepath.EvalSymlinks(filepath.Join(dir, mainPrograms[d]))
		// MariaDB's mysqld is a link to mariadbd.
		if err == nil && filepath.Base(path) == mainPrograms[d] {
			return filepath.Dir(path), nil
		}
	}
	return "", fmt.Errorf("%s is not installed: install it, or add the directory with its %s to PATH", d, mainPrograms[d])
}

// Program returns the path of a program of the server's installation.
func (s *Server) Program(name string) string {
	s.T.Helper()
	dir, err := programDir(s.Dialect)
	if err != nil {
		s.T.Fatal(err)
	}
	path, err := exec.LookPath(filepath.Join(dir, name))
	if err != nil {
		path, err = exec.LookPath(filepath.Join(dir, "../bin", name)) // the server is in sbin
	}
	if err != nil {
		s.T.Fatalf("%s lacks %s: %v", s.Dialect, name, err)
	}
	return path
}
