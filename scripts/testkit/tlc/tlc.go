package tlc

import (
	"bufio"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/checkout"
)

// A Model is a module with bounds.
type Model struct {
	Name   string
	Bounds string // the constants, in the syntax of TLC's configuration
	// Mistakes names, for planted mistakes, the promise that each must break within these bounds.
	Mistakes map[string]string
	// Large says that the design is checked only with FENCEPOST_TEST_SPEC=large, which skips all other
	// models. Without that, TLC only looks for this model's mistakes.
	Large bool
}

// A Tie replays a model's transitions through the code. The file is for [Replay].
type Tie func(t *testing.T, model Model, transitions string)

// Check runs a subtest for each model. It fails if the design breaks a promise, a planted
// mistake doesn't, or no model reaches one of the module's cases. tie may be nil.
//
// With FENCEPOST_TEST_MISTAKE, it fails with the counterexample of that mistake instead.
func Check(t *testing.T, name string, models []Model, tie Tie) {
	source, err := os.ReadFile(filepath.Join(checkout.Root(t), "docs/internals/spec", name+".tla"))
	must(t, err)
	m := parseModule(name, string(source))
	for _, mistake := range m.mistakes {
		if !slices.ContainsFunc(models, func(model Model) bool { return model.Mistakes[mistake] != "" }) {
			t.Errorf("no model looks for the mistake %s", mistake)
		}
	}
	if mistake := os.Getenv("FENCEPOST_TEST_MISTAKE"); mistake != "" {
		m.show(t, models, mistake)
		return
	}

	large := os.Getenv("FENCEPOST_TEST_SPEC") == "large"
	models = slices.DeleteFunc(slices.Clone(models), func(model Model) bool {
		return large && !model.Large || !large && model.Large && len(model.Mistakes) == 0
	})
	var reached []string
	checked := 0
	for _, model := range models {
		t.Run(model.Name, func(t *testing.T) {
			if model.Large == large {
				reached = append(reached, m.check(t, model, tie)...)
			} else {
				mistakesOnly := Model{Bounds: model.Bounds, Mistakes: model.Mistakes}
				wantMistakesFound(t, model, m.run(t, mistakesOnly, "", false))
			}
			checked++
		})
	}
	if large || checked < len(models) {
		return
	}
	for _, name := range m.cases {
		if !slices.Contains(reached, name) {
			t.Errorf("no model reaches %s", name)
		}
	}
}

// check returns the cases that the model has reached, and the mistakes that it has found.
func (m module) check(t *testing.T, model Model, tie Tie) []string {
	r := m.run(t, model, "none", tie != nil)
	t.Logf("%s, %s: %d states keep %d promises (%.0f CPU seconds)", m.name, model.Name, r.states, len(m.promises), r.cpu.Seconds())
	wantMistakesFound(t, model, r)
	if tie != nil {
		tie(t, model, r.output)
	}
	return r.found
}

func wantMistakesFound(t *testing.T, model Model, r result) {
	for mistake, promise := range model.Mistakes {
		if !slices.Contains(r.found, mistake) {
			t.Errorf("the mistake %s does not break %s", mistake, promise)
		}
	}
	for _, name := range r.found {
		if promise, ok := model.Mistakes[name]; ok {
			t.Logf("%s breaks %s", name, promise)
		}
	}
}

func (m module) show(t *testing.T, models []Model, mistake string) {
	i := slices.IndexFunc(models, func(model Model) bool { return model.Mistakes[mistake] != "" })
	if i < 0 {
		t.Skipf("%s has no mistake %s", m.name, mistake)
	}
	m.run(t, Model{Bounds: models[i].Bounds}, mistake, false)
}

type result struct {
	output string // the file with all that TLC has printed
	states int
	found  []string
	cpu    time.Duration
}

// run fails the test unless TLC explores the whole model without an error.
func (m module) run(t *testing.T, model Model, judged string, graph bool) result {
	jar := install(t)
	dir := t.TempDir()
	run, config, err := m.runFiles(model, judged, graph)
	must(t, err)
	must(t, os.Mkdir(filepath.Join(dir, ".tlaplus"), 0o755))
	for name, text := range map[string]string{
		m.name + ".tla": m.source, "Run.tla": run, "Run.cfg": config,
		".tlaplus/esc.txt": "NO_STATISTICS\n", // in Java's user.home; otherwise TLC may report to its makers
	} {
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
	}
	output, err := os.Create(filepath.Join(dir, "output"))
	must(t, err)
	defer output.Close()

	java := []string{"-XX:+UseSerialGC", "-Xmn64m", "-Xmx2g", "-Duser.home=" + dir, "-Djava.io.tmpdir=" + dir}
	if !model.Large {
		java = append(java, "-XX:TieredStopAtLevel=1") // the optimizing compiler costs a short run more than it saves
	}
	java = append(java, "-cp", jar, "tlc2.TLC", "-workers", "1", "-deadlock", "-checkpoint", "0", "-fpmem", "0.05", "-difftrace", "Run")
	checker := exec.CommandContext(t.Context(), "java", java...)
	checker.Dir = dir
	checker.Stdout = output
	checker.Stderr = output
	failure := checker.Run()

	_, err = output.Seek(0, io.SeekStart)
	must(t, err)
	r, messages, err := readOutput(output)
	must(t, err)
	if failure != nil || !strings.Contains(messages, "Model checking completed. No error has been found.") {
		t.Fatalf("TLC failed (%v):\n%s", failure, messages)
	}
	r.output = output.Name()
	r.cpu = checker.ProcessState.UserTime() + checker.ProcessState.SystemTime()
	return r
}

// readOutput separates what the module Run has printed from TLC's own messages.
func readOutput(output io.Reader) (r result, messages string, err error) {
	var own strings.Builder
	lines := bufio.NewScanner(output)
	for lines.Scan() {
		switch kind, value := splitLine(lines.Text()); kind {
		case "from":
			r.states++
		case "found":
			r.found = append(r.found, strings.Trim(value, `"`))
		case "":
			own.WriteString(lines.Text() + "\n")
		}
	}
	return r, own.String(), lines.Err()
}

// splitLine splits the quoted text <<"kind", value>>. The kind of any other line is "".
func splitLine(line string) (kind, value string) {
	rest, ok := strings.CutPrefix(strings.ReplaceAll(line, `\"`, `"`), `"<<"`)
	if !ok {
		return "", ""
	}
	kind, value, _ = strings.Cut(strings.TrimSuffix(rest, `>>"`), `"`)
	return kind, strings.TrimPrefix(value, ", ")
}
