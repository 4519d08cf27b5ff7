//go:build suite

package compat

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"fencepost/scripts/testkit/poll"
)

// apidiff is installed apart from the module, so that it stays out of go.mod.
const apidiff = "golang.org/x/exp/cmd/apidiff@v0.0.0-20261211212107-2c960c75c82f"

// A surface is a set of names that users may rely on.
type surface map[string]bool

// lost lists what the old version had, and now lacks. sample is a name that both must have: it
// shows that the names were collected.
func lost(t *testing.T, v *version, old, now surface, sample string) error {
	t.Helper()
	if !old[sample] {
		t.Fatalf("%q is not among the %d names of %s", sample, len(old), v.name)
	}
	return incompatible(t, v, slices.DeleteFunc(slices.Sorted(maps.Keys(old)), func(name string) bool { return now[name] }))
}

// incompatible reports the changes that the version's file of exceptions does not explain.
func incompatible(t *testing.T, v *version, changes []string) error {
	exceptions, err := os.ReadFile(filepath.Join("testdata", v.name+".exceptions"))
	if !os.IsNotExist(err) {
		must(t, err)
	}
	for line := range strings.SplitSeq(string(exceptions), "\n") {
		if line != "" && line[0] != '#' {
			changes = slices.DeleteFunc(changes, regexp.MustCompile(line).MatchString)
		}
	}
	if len(changes) == 0 {
		return nil
	}
	return fmt.Errorf("gone or changed since %s. Keep each working; or, if users gain by the break, add its step to the changelog and its line to testdata/%[1]s.exceptions:\n%[2]s",
		v.name, strings.Join(changes, "\n"))
}

func TestNoCommandOrFlagIsGone(t *testing.T) {
	t.Parallel()
	old, now := surface{}, surface{}
	old.addCommand(t, lastRelease)
	now.addCommand(t, current)
	must(t, lost(t, lastRelease, old, now, "fencepost kv put --if-version VALUE"))
	t.Logf("compared %d commands and flags", len(old))
}

var (
	helpCommand = regexp.MustCompile(`(?m)^  ([a-z][a-z-]*) +[A-Z]`)
	helpFlag    = regexp.MustCompile(`(?m)^  (?:(-\w), |    )(--[\w-]+)( \S+)?`)
)

// addCommand adds what --help lists. Environment variables and --config take their names from the flags.
func (s surface) addCommand(t *testing.T, v *version, path ...string) {
	name := strings.Join(append([]string{"fencepost"}, path...), " ")
	s[name] = true
	help := mustOutput(t, command(t.Context(), "", v.program, append(slices.Clip(path), "--help")...))
	_, usage, _ := strings.Cut(help, "Usage:\n")
	for _, m := range helpFlag.FindAllStringSubmatch(usage, -1) {
		short, long := m[1], m[2]
		if short != "" {
			s[name+" "+short+" for "+long] = true
		}
		if m[3] != "" {
			long += " VALUE"
		}
		s[name+" "+long] = true
	}
	for _, m := range helpCommand.FindAllStringSubmatch(usage, -1) {
		s.addCommand(t, v, append(slices.Clip(path), m[1])...)
	}
}

// Every version does the same work. Raft's metrics appear only when they are first measured.
func TestNoMetricOrOutputFieldIsGone(t *testing.T) {
	t.Parallel()
	old, c := startCluster(t, lastRelease), startCluster(t, current)
	must(t, lost(t, lastRelease, old.useCLI(lastRelease), c.useCLI(current), "output of kv put: .version float64"))
	old.awaitSnapshots()
	c.awaitSnapshots()
	want, answers := old.metrics(), old.answers()
	old.Kill(old.Nodes...)
	poll.Succeeds(c.t, func() error { return lost(t, lastRelease, want, c.metrics(), "metric fencepost_raft_apply counter") })
	poll.Succeeds(c.t, func() error { return lost(t, lastRelease, answers, c.answers(), "GET /v1/kv/cli/key: Etag") })
	t.Logf("compared %d metrics and labels", len(want))
}

// answers are the headers and fields of answers that the OpenAPI document does not fully describe.
func (c *cluster) answers() surface {
	s := surface{}
	for path, status := range map[string]int{"/v1/kv/cli/key": 200, "/v1/kv/cli/deleted": 404, "/v1/snapshot": 200, "/v1/cluster/formation": 200} {
		poll.Succeeds(c.t, func() error {
			header, body, err := c.answer(c.Nodes[0], path, status)
			if err != nil {
				return err
			}
			for name := range header {
				s["GET "+path+": "+name] = true
			}
			var doc map[string]any
			if json.Unmarshal(body, &doc) == nil {
				delete(doc, "unfit") // only of a slow node
				s.addJSON("GET "+path+": ", doc)
			}
			return nil
		})
	}
	return s
}

// memberID matches the keys of a map by member, which differ between clusters.
var memberID = regexp.MustCompile(`^n\d-[0-9a-f]{16}$`)

// addJSON adds the path and type of every value in a document.
func (s surface) addJSON(path string, doc any) {
	switch doc := doc.(type) {
	case map[string]any:
		for name, value := range doc {
			s.addJSON(path+"."+memberID.ReplaceAllString(name, "ID"), value)
		}
	case []any:
		for _, value := range doc {
			s.addJSON(path+"[]", value)
		}
	default:
		s[fmt.Sprintf("%s %T", path, doc)] = true
	}
}

var (
	metricType  = regexp.MustCompile(`(?m)^# TYPE (.*)$`)
	metricLine  = regexp.MustCompile(`(?m)^(\w+)\{(.*)\}`)
	metricLabel = regexp.MustCompile(`(\w+)="([^"]*)"`)
	nodeID      = regexp.MustCompile(`_n\d_[0-9a-f]{16}`)
	// These appear only if a node was slow.
	metricByChance = regexp.MustCompile(`(?m)^.*fencepost_raft_(transition_|replication_overlapped|\w*installSnapshot).*$`)
)

// metrics are the names, types and labels of all nodes' metrics.
func (c *cluster) metrics() surface {
	s := surface{}
	for _, n := range c.Nodes {
		var text string
		poll.Succeeds(c.t, func() (err error) { text, err = c.get(n, "/metrics"); return err })
		text = nodeID.ReplaceAllString(metricByChance.ReplaceAllString(text, ""), "_NODE")
		for _, m := range metricType.FindAllStringSubmatch(text, -1) {
			s["metric "+m[1]] = true
		}
		for _, m := range metricLine.FindAllStringSubmatch(text, -1) {
			for _, label := range metricLabel.FindAllStringSubmatch(m[2], -1) {
				name := label[1]
				if name == "reason" || name == "limit" { // these have a fixed set of values
					name = label[0]
				}
				s["metric "+m[1]+"{"+name+"}"] = true
			}
		}
	}
	return s
}

// It leaves out the server's own packages, except wire. Package client shows wire's types as its own, and apidiff
// does not follow an alias into another package. Wire's constants are the error codes and headers, so this covers their values, too.
func TestNoExportedGoNameIsGone(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	install := command(t.Context(), dir, "go", "install", apidiff)
	install.Env = append(install.Env, "GOBIN="+dir)
	mustOutput(t, install)
	tool := filepath.Join(dir, "apidiff")
	for _, v := range []*version{current, lastRelease} {
		mustOutput(t, command(t.Context(), v.source, tool, "-m", "-w", filepath.Join(dir, v.name), v.module))
	}
	report := mustOutput(t, command(t.Context(), dir, tool, "-m", "-incompatible", lastRelease.name, current.name))
	start := `^- (\.|package ` + regexp.QuoteMeta(lastRelease.module) + `)/`
	unpromised := regexp.MustCompile(start + `(fsm|cluster|httpapi|scripts)[./:]`)
	wire := regexp.MustCompile(start + `httpapi/wire[.:]`)
	changes := slices.DeleteFunc(strings.Split(report, "\n"), func(line string) bool {
		return line == "" || unpromised.MatchString(line) && !wire.MatchString(line)
	})
	if err := incompatible(t, lastRelease, changes); err != nil {
		t.Error(err)
	}
	compareIntegrations(t, tool, lastRelease)
}

// compareIntegrations checks the adapters, which are a module of their own. Their dependencies
// take minutes to compile, so it does that only if their sources differ.
func compareIntegrations(t *testing.T, tool string, v *version) {
	if mustOutput(t, command(t.Context(), current.source, "git", "diff", "--name-only", v.commit, "--",
		"integrations/*.go", ":!*_test.go", ":!integrations/trial", ":!integrations/internal")) == "" {
		return
	}
	old := filepath.Join(t.TempDir(), "api")
	// With today's versions of the libraries, those are compiled only once.
	requirements := t.TempDir()
	mustOutput(t, command(t.Context(), filepath.Join(current.source, "integrations"), "cp", "go.mod", "go.sum", requirements))
	mustOutput(t, command(t.Context(), requirements, "go", "mod", "edit", "-module="+v.module+"/integrations",
		"-droprequire="+current.module, "-dropreplace="+current.module, "-require="+v.module+"@v0.0.0", "-replace="+v.module+"=.."))
	flags := "GOFLAGS=" + os.Getenv("GOFLAGS") + " -mod=mod -modfile=" + filepath.Join(requirements, "go.mod")
	mustOutput(t, command(t.Context(), filepath.Join(v.source, "integrations"), "env", flags, tool, "-m", "-w", old, v.module+"/integrations"))
	report := mustOutput(t, command(t.Context(), filepath.Join(current.source, "integrations"), tool, "-m", "-incompatible", old, current.module+"/integrations"))
	must(t, incompatible(t, v, slices.DeleteFunc(strings.Split(report, "\n"), func(line string) bool {
		return line == "" || strings.HasPrefix(line, "- ./trial.") // a test tool
	})))
}
