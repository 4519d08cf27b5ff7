//go:build suite && linux

package lasting

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/testdocs"
	"fencepost/scripts/testkit/testtools"
	"fencepost/scripts/tests/typescript"
)

const guide = "docs/guide/election.md"

// A language has the command lines of one client's programs.
type language struct {
	name    string
	leaders []program // as the manual prints them; none for Go, whose leader is Run
	adapter []string  // of the conformance suite
}

// A program is a candidate for the lease billing.
type program struct {
	name string
	args []string
}

func leadersOf(languages []language) (leaders []program) {
	for _, l := range languages {
		leaders = append(leaders, l.leaders...)
	}
	return leaders
}

func buildLanguages(t *testing.T) []language {
	testtools.Need(t, "python3", "node", "javac")
	return []language{buildGo(t), buildPython(t), buildTypeScript(t), buildJava(t)}
}

func buildGo(t *testing.T) language {
	adapter := filepath.Join(t.TempDir(), "adapter")
	runTool(t, "go", "build", "-buildvcs=false", "-o", adapter, "./scripts/tests/conformance/goadapter")
	return language{name: "Go", adapter: []string{adapter}}
}

func buildPython(t *testing.T) language {
	script := testdocs.Blocks(t, guide, "In Python", "sh")[0].Text
	_, source, _ := strings.Cut(script, "<<'END'\n")
	source, _, _ = strings.Cut(source, "\nEND\n")
	asyncioSource := testdocs.Blocks(t, guide, "With asyncio", "python")[0].Text
	dir := t.TempDir()
	leader := writeFile(t, dir, "candidate.py", source)
	client := filepath.Join(checkout.Root(t), "client/python")
	// python3 may be a version manager's script, which takes longer to start than Python does.
	executable := runTool(t, "python3", "-c", "import sys; print(sys.executable, end='')")
	python := func(args ...string) []string {
		return append([]string{"env", "-u", "PYTHONDONTWRITEBYTECODE", "PYTHONPATH=" + client, executable, "-X", "pycache_prefix=" + dir}, args...)
	}
	runTool(t, python("-c", "import fencepost")...) // compiles the modules, once for all cells
	asyncio := writeFile(t, dir, "candidate_asyncio.py", asyncioSource)
	return language{
		name:    "Python",
		leaders: []program{{"Python leader", python(leader, holder)}, {"asyncio leader", python(asyncio, holder)}},
		adapter: python(client+"/conformance/adapter.py", "sync"),
	}
}

func buildTypeScript(t *testing.T) language {
	dir := typescript.Build(t, checkout.Root(t))
	source := writeFile(t, dir, "candidate.mts", testdocs.Blocks(t, guide, "In TypeScript", "ts")[0].Text)
	runTool(t, "env", "-C", dir, "node_modules/.bin/tsc", "--ignoreConfig", "--strict", "--skipLibCheck", "--types", "node", "--target", "es2022", "--module", "node16", source)
	return language{
		name:    "TypeScript",
		leaders: []program{{"TypeScript leader", []string{"node", dir + "/candidate.mjs", holder}}},
		adapter: []string{"node", dir + "/dist/conformance/adapter.js"},
	}
}

// buildJava needs no Maven, because the client has no dependencies.
func buildJava(t *testing.T) language {
	dir := t.TempDir()
	javac := []string{"javac", "-J-XX:TieredStopAtLevel=1", "-J-XX:+UseSerialGC", "-encoding", "UTF-8", "-proc:none", "-XDstringConcat=inline", "-d", dir}
	javac = append(javac, writeFile(t, dir, "Candidate.java", testdocs.Blocks(t, guide, "In Java", "java")[0].Text))
	for _, sources := range []string{"main/java/fencepost", "test/java/fencepost/conformance"} {
		check(t, filepath.WalkDir(filepath.Join(checkout.Root(t), "client/java/client/src", sources), func(path string, _ fs.DirEntry, err error) error {
			if strings.HasSuffix(path, ".java") {
				javac = append(javac, path)
			}
			return err
		}))
	}
	runTool(t, javac...)
	java := func(args ...string) []string {
		return append([]string{"java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-cp", dir}, args...)
	}
	return language{
		name:    "Java",
		leaders: []program{{"Java leader", java("Candidate", holder)}},
		adapter: java("fencepost.conformance.Adapter"),
	}
}

func writeFile(t *testing.T, dir, name, text string) (path string) {
	path = filepath.Join(dir, name)
	check(t, os.WriteFile(path, []byte(text), 0o644))
	return path
}

func runTool(t *testing.T, args ...string) (output string) {
	t.Helper()
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Dir = checkout.Root(t)
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%.200s: %v\n%s", cmd, err, out)
	}
	return string(out)
}
