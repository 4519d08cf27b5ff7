//go:build suite

package compat

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"fencepost/scripts/testkit/testdocs"
)

var exampleLink = regexp.MustCompile(`\[example\]\(([^)]+)\)`)

// example returns the first example of a release's guide that contains the marker. Users have copied those.
// It is a file that the guide links to, or a code block.
func example(t *testing.T, release *version, guide, language, marker string) []byte {
	t.Helper()
	page := filepath.Join(release.source, "docs/guide", guide)
	text, err := os.ReadFile(page)
	must(t, err)
	for _, link := range exampleLink.FindAllStringSubmatch(string(text), -1) {
		source, err := os.ReadFile(filepath.Join(filepath.Dir(page), link[1]))
		must(t, err)
		if filepath.Ext(link[1]) == "."+language && strings.Contains(string(source), marker) {
			return source
		}
	}
	for _, block := range testdocs.Blocks(t, page, "", language) {
		if strings.Contains(block.Text, marker) {
			return []byte(block.Text)
		}
	}
	t.Fatalf("%s of %s has no %s example with %q", guide, release.name, language, marker)
	return nil
}

// checkFixture runs the tests in a release's guide with its fixture and today's program, and for a recent release
// the other way round. prepare returns the command that runs them, whose output must contain passed.
func checkFixture(t *testing.T, passed string, prepare func(t *testing.T, release, fixture *version) *exec.Cmd) {
	forEach(t, since(v030), func(t *testing.T, v *version) {
		run := func(t *testing.T, fixture, node *version) {
			cmd := prepare(t, v, fixture)
			cmd.Env = append(cmd.Env, "FENCEPOST_BIN="+node.program)
			if out := mustPass(t, cmd); !strings.Contains(out, passed) {
				t.Errorf("want %q in:\n%s", passed, out)
			}
		}
		t.Run("NewProgram", func(t *testing.T) { run(t, v, current) })
		if v.isRecent() {
			t.Run("NewFixture", func(t *testing.T) { run(t, current, v) })
		}
	})
}

func TestGoFixture(t *testing.T) {
	checkFixture(t, "--- PASS", func(t *testing.T, release, fixture *version) *exec.Cmd {
		dir := newGoModule(t, fixture, "report_test.go", example(t, release, "testing.md", "go", "fenceposttest"), release)
		return command(t.Context(), dir, "go", "test", "-v", "-vet=off", "-ldflags=-w")
	})
}

var pytestEntryPoint = regexp.MustCompile(`\[project\.entry-points\.pytest11\]\nfencepost = "(.*)"`)

func TestPytestFixture(t *testing.T) {
	checkFixture(t, " passed", func(t *testing.T, release, fixture *version) *exec.Cmd {
		project, err := os.ReadFile(filepath.Join(fixture.source, "client/python/pyproject.toml"))
		must(t, err)
		plugin := pytestEntryPoint.FindSubmatch(project)
		if plugin == nil {
			t.Fatal("pyproject.toml has no entry point for pytest")
		}
		dir := t.TempDir()
		must(t, os.WriteFile(filepath.Join(dir, "test_report.py"), example(t, release, "testing.md", "python", "fencepost_server"), 0o600))
		cmd := command(t.Context(), dir, "python3", "-m", "pytest", "-p", string(plugin[1]))
		cmd.Env = append(cmd.Env, "PYTEST_DISABLE_PLUGIN_AUTOLOAD=1") // another version may be installed
		return withPython(cmd, fixture)
	})
}

// The guides' tests leave out part of what fixtures use: shared leases, tokens and errors.
func TestNoPartOfTheControlProtocolIsGone(t *testing.T) {
	forEach(t, since(v030), func(t *testing.T, v *version) {
		must(t, lost(t, v, controlAnswers(t, v), controlAnswers(t, current), "replace one: .successor.take float64"))
	})
}

// controlAnswers sends 'fencepost dev --control' each kind of request, and returns the fields of its answers.
func controlAnswers(t *testing.T, v *version) surface {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	dev := command(ctx, "", v.program, "dev", "--nodes=1", "--port=0", "-o", "json", "--control")
	requests, err := dev.StdinPipe()
	must(t, err)
	stdout, err := dev.StdoutPipe()
	must(t, err)
	must(t, dev.Start())
	defer func() {
		requests.Close()
		must(t, dev.Wait())
	}()
	answers := json.NewDecoder(stdout)
	var ready struct{ Endpoints []string }
	must(t, answers.Decode(&ready))
	if len(ready.Endpoints) != 1 {
		t.Fatalf("%s has the endpoints %q, want one", v.name, ready.Endpoints)
	}

	s := surface{}
	ask := func(what string, request map[string]any) {
		must(t, json.NewEncoder(requests).Encode(request))
		var answer map[string]any
		must(t, answers.Decode(&answer))
		s.addJSON(what+": ", answer)
		tokens, _ := answer["tokens"].([]any) // an error has none
		s[fmt.Sprintf("%s: %d former holders", what, len(tokens))] = true
	}
	share := func(name string) (lastToken uint64) {
		for range 2 {
			acquire := command(ctx, "", v.program, "acquire", name, "--slots=3", "--ttl=1h", "-o", "token",
				"--endpoints", ready.Endpoints[0], "--timeout", patience.String())
			lastToken = number(t, mustOutput(t, acquire))
		}
		return lastToken
	}
	for _, op := range []string{"revoke", "replace"} {
		ask(op+" nobody", map[string]any{"op": op, "name": "free"})
		token := share(op + "/one")
		ask(op+" one", map[string]any{"op": op, "name": op + "/one", "token": token})
		share(op + "/all")
		ask(op+" all", map[string]any{"op": op, "name": op + "/all"})
	}
	return s
}
