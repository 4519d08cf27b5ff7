//go:build python && linux

package python

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"fencepost/scripts/nodes"
	"fencepost/scripts/testtools"
)

// systemPython sees Debian's packages.
const systemPython = "/usr/bin/python3"

func TestMain(m *testing.M) { testtools.Main(m) }

// A shell runs programs in a directory outside the checkout.
type shell struct {
	t   *testing.T
	dir string
	env []string
}

func newShell(t *testing.T) *shell {
	return &shell{t, t.TempDir(), []string{"PATH=" + os.Getenv("PATH"), "HOME=" + t.TempDir(), "PIP_CONFIG_FILE=/dev/null"}}
}

func (s *shell) try(args ...string) (string, error) {
	cmd := exec.CommandContext(s.t.Context(), args[0], args[1:]...)
	cmd.Dir, cmd.Env = s.dir, s.env
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

func (s *shell) run(args ...string) string {
	s.t.Helper()
	out, err := s.try(args...)
	if err != nil {
		s.t.Fatalf("%q: %v\n%s", args, err, out)
	}
	return out
}

func (s *shell) expect(want string, args ...string) {
	s.t.Helper()
	if got := s.run(args...); got != want {
		s.t.Errorf("%q printed %q, want %q", args, got, want)
	}
}

func (s *shell) write(name, text string) {
	s.t.Helper()
	if err := os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o600); err != nil {
		s.t.Fatal(err)
	}
}

func TestTheInstalledClientRunsItsExamples(t *testing.T) {
	t.Parallel()
	testtools.Need(t, "git", "mypy", "psql")
	sources := newShell(t)
	if out, err := sources.try(systemPython, "-c", "import setuptools, build, pip, psycopg, venv, wheel"); err != nil {
		testtools.Missing(t, "needs Debian's Python packages: "+out)
	}
	if err := os.CopyFS(filepath.Join(sources.dir, "client/python"), os.DirFS("../../client/python")); err != nil {
		t.Fatal(err)
	}
	sources.run("sh", "-c", "git init -q && git add . && git -c user.name=test -c user.email=test@localhost commit -qm test")
	sources.run(systemPython, "-m", "build", "--no-isolation", "--outdir", "dist", "client/python")

	for name, source := range map[string]string{
		"wheel": onlyFile(t, sources.dir+"/dist/*.whl"),
		"sdist": onlyFile(t, sources.dir+"/dist/*.tar.gz"),
		"git":   "git+file://" + sources.dir + "#subdirectory=client/python",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShell(t)
			s.install(source)
			s.runExamples()
			if name == "wheel" { // a user's type checker
				s.run("mypy", "--strict", "--follow-imports=silent", "--python-executable", "venv/bin/python", "pay.py", "report.py")
			}
		})
	}
}

func onlyFile(t *testing.T, pattern string) string {
	t.Helper()
	files, _ := filepath.Glob(pattern)
	if len(files) != 1 {
		t.Fatalf("%s matches %v, want one file", pattern, files)
	}
	return files[0]
}

// install makes a virtual environment, which must get the typed package and nothing else.
func (s *shell) install(source string) {
	s.run(systemPython, "-m", "venv", "--system-site-packages", "--without-pip", "venv")
	s.run("venv/bin/python", "-m", "pip", "install", "--no-index", "--no-build-isolation", "--disable-pip-version-check", source)
	packages := filepath.Dir(filepath.Dir(onlyFile(s.t, s.dir+"/venv/lib/*/site-packages/fencepost/py.typed")))
	s.expect("fencepost", "ls", "--ignore=fencepost-*.dist-info", packages)
	s.expect(packages+"/fencepost/__init__.py", "venv/bin/python", "-c", "import fencepost; print(fencepost.__file__)")
}

func (s *shell) runExamples() {
	page, err := os.ReadFile("../../docs/guide/python.md")
	examples := regexp.MustCompile("(?ms)^```python\n(.*?)^```$").FindAllStringSubmatch(string(page), -1)
	if err != nil || len(examples) != 2 {
		s.t.Fatalf("the page has %d examples, want 2; error: %v", len(examples), err)
	}
	s.write("pay.py", examples[0][1])
	s.write("report.py", examples[1][1])

	program := testtools.Program(s.t)
	cluster := nodes.Start(s.t, nodes.Config{Program: program, Flags: nodes.StableFlags()})
	s.env = append(s.env, "FENCEPOST_ENDPOINTS="+strings.Join(cluster.URLs(), ","), "PGUSER=postgres", "PGHOST="+startPostgres(s.t))
	s.run("psql", "-c", "CREATE DATABASE shop")
	sql := func(statement string) []string { return []string{"psql", "-qtA", "shop", "-c", statement} }
	s.run(sql("CREATE TABLE orders (id int PRIMARY KEY, state text); INSERT INTO orders VALUES (7, 'new')")...)
	s.write("guard.sql", s.run(program, "guard", "sql", "--dialect", "postgres", "--protect", "orders"))
	s.run("psql", "-v", "ON_ERROR_STOP=1", "shop", "-f", "guard.sql")

	s.expect("", "venv/bin/python", "pay.py")
	s.expect("paid", sql("SELECT state FROM orders")...)

	// As if a successor had written.
	s.run(sql(fmt.Sprintf("SELECT fencepost_guard('orders', 'payroll', %d); UPDATE orders SET state = 'sent'", int64(1)<<50))...)
	if out, err := s.try("venv/bin/python", "pay.py"); err == nil || !strings.Contains(out, "stale_token") {
		s.t.Errorf("with an old token, the example printed %q and ended with %v, want stale_token", out, err)
	}
	s.expect("sent", sql("SELECT state FROM orders")...)
	s.run(program, "acquire", "payroll") // it was released

	s.expect("put b'done'", "venv/bin/python", "report.py")
}
