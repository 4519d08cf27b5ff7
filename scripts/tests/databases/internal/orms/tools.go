package orms

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"fencepost/client/fenceposttest"
	"fencepost/scripts/testkit/checkout"
)

// Tools installs and builds what the tests run, when it is first needed, and outside the checkout.
type Tools struct {
	root    string     // of the repository
	dir     string     // for this run
	cache   string     // for what may outlast this run
	results sync.Map   // by directory, a func() error that fills it once
	mavenMu sync.Mutex // held while Maven runs, since two that download into one repository can fail
}

// NewTools returns tools for the repository at root, which are kept in dir.
// If FENCEPOST_TEST_ORMS names a directory, the ORMs are kept there for the next run.
func NewTools(root, dir string) *Tools {
	return &Tools{root: root, dir: dir, cache: cmp.Or(os.Getenv("FENCEPOST_TEST_ORMS"), dir)}
}

// StartNode starts a fencepost node, of the program at FENCEPOST_BIN or else of this checkout.
func (tools *Tools) StartNode(t testing.TB) *fenceposttest.Server {
	t.Helper()
	if err := os.Setenv("FENCEPOST_BIN", tools.Program(t)); err != nil {
		t.Fatal(err)
	}
	return fenceposttest.StartParallel(t)
}

// Program returns the path of fencepost.
func (tools *Tools) Program(t testing.TB) string {
	t.Helper()
	return checkout.Program(t)
}

func (tools *Tools) goProgram(t testing.TB, source string) string {
	t.Helper()
	name := filepath.Base(source)
	script := fmt.Sprintf(`go build -C "$ROOT/%s" -buildvcs=false -ldflags=-w -o "$PWD/%s"`, source, name)
	return filepath.Join(tools.fill(t, filepath.Join(tools.dir, "build-"+name), script), name)
}

// Python returns an interpreter that has the pinned ORMs and drivers.
func (tools *Tools) Python(t testing.TB) string {
	t.Helper()
	const pins = "client/python/tests/requirements.txt"
	dir := tools.cached(t, `python3 -m venv . && bin/pip install -q --disable-pip-version-check --no-deps -r "$ROOT/`+pins+`"`, pins)
	return filepath.Join(dir, "bin/python")
}

// NodeProject returns a directory with the Node runner, the pinned ORMs, and this checkout's client.
func (tools *Tools) NodeProject(t testing.TB) string {
	t.Helper()
	const install = `cp "$ROOT/%[1]s"/package*.json "$ROOT/%[1]s/.npmrc" . && npm ci --prefer-offline --ignore-scripts`
	orms := tools.cached(t, fmt.Sprintf(install, runners+"node"), runners+"node/package-lock.json")
	client := tools.fill(t, filepath.Join(tools.dir, "typescript"), `"$ROOT/scripts/test-typescript.sh" "$ROOT" .`)
	return tools.fill(t, filepath.Join(tools.dir, "node"), fmt.Sprintf(`
		cp "$ROOT/%snode"/*.mjs .
		cp -R %q/node_modules .
		mkdir node_modules/fencepost
		cp -R %[3]q/package.json %[3]q/dist node_modules/fencepost`, runners, orms, client))
}

// releasedSchema returns the SQL with which a released commit sets up the guard.
func (tools *Tools) releasedSchema(t testing.TB, commit, dialect string) string {
	t.Helper()
	dir := tools.cached(t, `
		git -C "$ROOT" archive `+commit+` | tar -x --no-same-owner
		sed "s|\".*/guard\"|\"$(go list -m)/guard\"|" "$ROOT/`+runners+`schema/main.go" >main.go
		go build -buildvcs=false -ldflags=-w -o schema main.go`, runners+"schema")
	text, err := exec.Command(filepath.Join(dir, "schema"), dialect).Output()
	if err != nil {
		t.Fatalf("printing the %s schema of commit %s: %v", dialect, commit, err)
	}
	return string(text)
}

// cached is fill for a directory that is reused until the script or one of the inputs changes.
func (tools *Tools) cached(t testing.TB, script string, inputs ...string) string {
	t.Helper()
	hash := sha256.New()
	fmt.Fprintln(hash, script)
	root := os.DirFS(tools.root)
	for _, input := range inputs {
		err := fs.WalkDir(root, input, func(path string, entry fs.DirEntry, err error) error {
			if err != nil || entry.IsDir() {
				return err
			}
			text, err := fs.ReadFile(root, path)
			fmt.Fprintf(hash, "%s %q\n", path, text)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return tools.fill(t, filepath.Join(tools.cache, fmt.Sprintf("orms-%x", hash.Sum(nil)[:8])), script)
}

// fill runs a shell script in a new directory, unless that has succeeded before. ROOT is the repository.
func (tools *Tools) fill(t testing.TB, dir, script string) string {
	t.Helper()
	once, _ := tools.results.LoadOrStore(dir, sync.OnceValue(func() error {
		// Suites that run at the same time share the cache.
		const once = `mkdir -p "${0%/*}"; exec 3>"$0.lock"; flock 3
			[ ! -e "$0/.complete" ] || exit 0
			rm -rf "$0"; mkdir "$0"; cd "$0"
			sh -ec "$1" 3>&-
			touch .complete`
		cmd := exec.Command("sh", "-ec", once, dir, script)
		cmd.Env = append(os.Environ(), "ROOT="+tools.root)
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w\n%s", strings.TrimSpace(script), err, out)
		}
		return nil
	}))
	if err := once.(func() error)(); err != nil {
		t.Fatal(err)
	}
	return dir
}
