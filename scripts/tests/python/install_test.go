//go:build suite && linux

package python

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fencepost/scripts/testkit/clienttest"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testtools"
)

func TestMain(m *testing.M) { testtools.Main(m) }

func newShell(t *testing.T) *clienttest.Shell {
	s := clienttest.NewShell(t)
	s.Env = append(s.Env, "PIP_CONFIG_FILE=/dev/null")
	return s
}

func TestTheInstalledClientRunsItsExamples(t *testing.T) {
	t.Parallel()
	testtools.Need(t, "git", "python3", "mypy", "psql")
	sources := newShell(t)
	if out, err := sources.Try("python3", "-c", "import setuptools, build, pip, psycopg, pytest"); err != nil {
		testtools.Missing(t, "needs the packages of .ci/requirements.txt: "+out)
	}
	if err := os.CopyFS(filepath.Join(sources.Dir, "client/python"), os.DirFS("../../../client/python")); err != nil {
		t.Fatal(err)
	}
	sources.Run("sh", "-c", "git init -q && git add . && git -c user.name=test -c user.email=test@localhost commit -qm test")
	sources.Run("python3", "-m", "build", "--no-isolation", "--outdir", "dist", "client/python")

	for name, source := range map[string]string{
		"wheel": onlyFile(t, sources.Dir+"/dist/*.whl"),
		"sdist": onlyFile(t, sources.Dir+"/dist/*.tar.gz"),
		"git":   "git+file://" + sources.Dir + "#subdirectory=client/python",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShell(t)
			install(s, source)
			runExamples(s)
			if name == "wheel" { // a user's type checker
				s.Run("mypy", "--strict", "--follow-imports=silent", "--python-executable", "venv/bin/python", "pay.py", "report.py")
				s.BesideARival(map[string][]string{"payroll": {"venv/bin/python", "pay.py"}, "report": {"venv/bin/python", "report.py"}})
				runTestingGuide(s)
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

// install makes a virtual environment, which must get the typed package, its pytest plugin, and nothing else.
func install(s *clienttest.Shell, source string) {
	s.Run("python3", "-m", "venv", "--without-pip", "venv")
	// The environment borrows pip, pytest and psycopg. --system-site-packages would miss them if python3 is in a virtual environment itself.
	const printPackages = "import sysconfig; print(sysconfig.get_path('purelib'))"
	packages := s.Run("venv/bin/python", "-c", printPackages)
	borrowed := s.Run("python3", "-c", printPackages)
	if err := os.WriteFile(packages+"/borrowed.pth", []byte(borrowed), 0o600); err != nil {
		s.T.Fatal(err)
	}
	s.Run("venv/bin/python", "-m", "pip", "install", "--no-index", "--no-build-isolation", "--disable-pip-version-check", source)
	onlyFile(s.T, packages+"/fencepost/py.typed")
	s.Expect("fencepost", "ls", "--ignore=fencepost-*.dist-info", "--ignore=_fencepost_pytest.py", "--ignore=__pycache__", "--ignore=borrowed.pth", packages)
	s.Expect(packages+"/fencepost/__init__.py", "venv/bin/python", "-c", "import fencepost; print(fencepost.__file__)")
}

func runExamples(s *clienttest.Shell) {
	s.WriteExamples("docs/guide/python.md", "python", "pay.py", "report.py")
	cluster := nodes.Start(s.T, nodes.Config{Program: testtools.Program(s.T), Flags: nodes.StableFlags()})
	s.Env = append(s.Env, "FENCEPOST_ENDPOINTS="+strings.Join(cluster.URLs(), ","))
	s.Pay("venv/bin/python", "pay.py")
	s.Expect("put b'done'", "venv/bin/python", "report.py")
}

// runTestingGuide runs the guide's tests with pytest, which has to find the installed plugin by itself.
func runTestingGuide(s *clienttest.Shell) {
	pytest := []string{"venv/bin/python", "-m", "pytest", "-q"}
	s.Write("test_other.py", "import sys\ndef test_the_plugin_is_inert(): assert 'fencepost' not in sys.modules")
	s.Run(append(pytest, "test_other.py")...) // without the program

	s.Env = append(s.Env, "FENCEPOST_BIN="+testtools.Program(s.T))
	s.WriteExamples("docs/guide/testing.md", "python", "test_report.py")
	s.Run(append(pytest, "test_report.py")...)

	s.Run("sed", "-i", "s/WHERE token <= ?/WHERE 0 <= ?/", "test_report.py")
	if out, _ := s.Try(append(pytest, "test_report.py")...); !strings.Contains(out, "1 failed, 1 passed") {
		s.T.Errorf("with storage that ignores the token, got:\n%s", out)
	}
}
