//go:build suite

package compat

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/tests/typescript"
)

func testdata(name string) string {
	return filepath.Join(current.source, "scripts/tests/compat/testdata", name)
}

// linesOf runs a program that prints one name of a surface a line.
func linesOf(t *testing.T, cmd *exec.Cmd) surface {
	t.Helper()
	s := surface{}
	for line := range strings.SplitSeq(mustOutput(t, cmd), "\n") {
		s[line] = true
	}
	return s
}

// withPython lets a command import the Python client of a version.
func withPython(cmd *exec.Cmd, v *version) *exec.Cmd {
	dir := filepath.Join(v.source, "client/python")
	cmd.Env = append(cmd.Env, "PYTHONPATH="+dir, "MYPYPATH="+dir, "PYTHONDONTWRITEBYTECODE=1")
	return cmd
}

func TestNoPythonNameOrParameterIsGone(t *testing.T) {
	t.Parallel()
	names := func(v *version) surface {
		return linesOf(t, withPython(command(t.Context(), "", "python3", testdata("pysurface.py")), v))
	}
	old := names(lastRelease)
	must(t, lost(t, lastRelease, old, names(current), "Lease.put takes key by name"))
	t.Logf("compared %d names, parameters and defaults", len(old))
}

func TestPythonProgramOfAReleasePassesTheTypeCheck(t *testing.T) {
	t.Parallel()
	mypy := command(t.Context(), t.TempDir(), "mypy", "--strict", "--follow-imports=silent", testdata("pyclient020.py"))
	mustPass(t, withPython(mypy, current))
}

// The clients of 0.2.0 and later are built only here, because that takes a while.
func TestClientPackages(t *testing.T) {
	t.Parallel()
	versions := sample(append(slices.Clone(since(v020)), current))
	packages := map[*version]string{}
	for _, v := range versions {
		packages[v] = typescript.Build(t, v.source)
	}

	t.Run("NoTypeScriptNameOrParameterIsGone", func(t *testing.T) {
		t.Parallel()
		names := func(v *version) surface {
			return linesOf(t, command(t.Context(), packages[v], "node", testdata("tssurface.cjs")))
		}
		old := names(lastRelease)
		must(t, lost(t, lastRelease, old, names(current), "Client().withLease(1).ttlMs may be number"))
		t.Logf("compared %d names, parameters and types", len(old))
	})

	t.Run("TypeScriptFixture", func(t *testing.T) {
		checkFixture(t, "# pass ", func(t *testing.T, release, fixture *version) *exec.Cmd {
			tests := buildTypeScriptProgram(t, packages[fixture], example(t, release, "testing.md", "ts", "fencepost/testing"))
			return command(t.Context(), "", "node", "--test-reporter=tap", tests)
		})
	})

	t.Run("ClientsOfAReleaseShareAJobWithLock", func(t *testing.T) {
		tsSource, err := os.ReadFile(testdata("tsonce.mts"))
		must(t, err)
		forEach(t, since(v070), func(t *testing.T, v *version) {
			goProgram := buildGoProgram(t, v, "goonce")
			tsProgram := buildTypeScriptProgram(t, packages[v], tsSource)
			c := startCluster(t, current)
			c.shareJobWithProgram("Go", func() *exec.Cmd { return c.client(goProgram) })
			c.shareJobWithProgram("Python", func() *exec.Cmd { return withPython(c.client("python3", testdata("pyonce.py")), v) })
			c.shareJobWithProgram("TypeScript", func() *exec.Cmd { return c.client("node", tsProgram) })
		})
	})

	t.Run("ProgramsOfAReleaseWork", func(t *testing.T) {
		tsSource, err := os.ReadFile(testdata("tsclient020.mts"))
		must(t, err)
		goPrograms, tsPrograms := map[*version]string{}, map[*version]string{}
		for _, v := range versions {
			goPrograms[v] = buildGoProgram(t, v, "goclient020")
			tsPrograms[v] = buildTypeScriptProgram(t, packages[v], tsSource)
		}
		forEach(t, append(slices.Clone(recent), current), func(t *testing.T, nodes *version) {
			c := startCluster(t, nodes)
			// All share one record of runs, so only the first runs the job. New nodes get
			// the oldest client first, and old nodes the newest.
			order := slices.Clone(versions)
			if nodes != current {
				slices.Reverse(order)
			}
			want, streamed := "ran: true", 0.0
			for _, v := range order {
				for _, program := range []*exec.Cmd{
					c.client(goPrograms[v], v.name+"/go"),
					withPython(c.client("python3", testdata("pyclient020.py"), v.name+"/python"), v),
					c.client("node", tsPrograms[v], v.name+"/typescript"),
				} {
					if got := mustOutput(t, program); got != want {
						t.Errorf("%s printed %q, want %q", program, got, want)
					}
					want = "ran: false"
				}
				streamed = c.awaitStream(goPrograms[v], streamed)
			}
		})
	})
}

// awaitStream checks that the nodes have counted more operations on streams than before, and returns
// their number. The Go program may end before its stream is open, so it gets more tries.
func (c *cluster) awaitStream(goProgram string, before float64) float64 {
	c.t.Helper()
	for try := range 10 {
		if total := c.streamedOperations(); total > before {
			return total
		}
		mustOutput(c.t, c.client(goProgram, fmt.Sprint("again/", before, "/", try)))
	}
	c.t.Fatalf("%s uses no stream", goProgram)
	return 0
}

var streamedMetric = regexp.MustCompile(`(?m)^fencepost_stream_operations_total (\S+)$`)

func (c *cluster) streamedOperations() (total float64) {
	for _, n := range c.Nodes {
		var text string
		poll.Succeeds(c.t, func() (err error) { text, err = c.get(n, "/metrics"); return err })
		if m := streamedMetric.FindStringSubmatch(text); m != nil {
			count, err := strconv.ParseFloat(m[1], 64)
			must(c.t, err)
			total += count
		}
	}
	return total
}

// buildTypeScriptProgram compiles the user's program in a project that has the built package installed.
func buildTypeScriptProgram(t *testing.T, built string, source []byte) (program string) {
	project := t.TempDir()
	must(t, os.Mkdir(filepath.Join(project, "node_modules"), 0o700))
	must(t, os.Symlink(built, filepath.Join(project, "node_modules/fencepost")))
	must(t, os.Symlink(filepath.Join(built, "node_modules/@types"), filepath.Join(project, "node_modules/@types")))
	must(t, os.WriteFile(filepath.Join(project, "main.mts"), source, 0o600))
	tsc := command(t.Context(), project, filepath.Join(built, "node_modules/.bin/tsc"),
		"--strict", "--skipLibCheck", "--target", "es2022", "--module", "node16", "--types", "node", "main.mts")
	mustPass(t, tsc)
	return filepath.Join(project, "main.mjs")
}
