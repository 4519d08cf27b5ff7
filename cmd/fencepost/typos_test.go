package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"fencepost/scripts/testkit/testtools"
)

// runIn runs the program in a directory, and returns all that it prints.
func runIn(t *testing.T, dir, args string) (string, error) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), testtools.Program(t), strings.Fields(args)...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func TestAMisspeltFlagOrKeyGetsASuggestion(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		"leases --endpoint X":       "--endpoints",
		"--endpoint=X leases":       "--endpoints",
		"leases -endpoint X":        "--endpoints",
		"kv get a --auth_token X":   "--auth-token",
		"acquire a --tll 5s":        "--ttl",
		"server --datadir X":        "--data-dir",
		"guard sql --dialekt X":     "--dialect",
		"leases --tls X":            "--tls-ca or --tls-cert or --tls-key",
		"leases --frobnicate":       "",
		"leases --ttl 5s":           "",
		"server --max 5":            "",
		"leases --config endpoint:": "endpoints",
		"leases --config sever:":    "server",
	} {
		if command, key, ok := strings.Cut(args, "--config "); ok {
			args = command + "--config " + writeConfig(t, key)
		}
		out, err := runIn(t, t.TempDir(), args)
		_, rest, _ := strings.Cut(out, "did you mean ")
		if got, _, _ := strings.Cut(rest, "?"); err == nil || got != want || !strings.Contains(out, "unknown") {
			t.Errorf("%s: want the suggestion %q, got %v: %s", args, want, err, out)
		}
	}
}

func TestAWrongSpaceIsNamedInEveryYAMLFile(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if out, err := runIn(t, dir, "init n1=127.0.0.1"); err != nil {
		t.Fatal(err, out)
	}
	const nodeConfig = "fencepost-cluster/nodes/n1/fencepost.yaml"
	for _, tt := range []struct{ file, args string }{
		{nodeConfig, "leases --config " + nodeConfig},
		{nodeConfig, "init renew"},
		{nodeConfig, "init push --dry-run --ssh-config absent"},
		{"fencepost-cluster/auth.yaml", "auth list"},
		{"fencepost-cluster/cluster.yaml", "init renew"},
	} {
		path := filepath.Join(dir, tt.file)
		good, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		indents := regexp.MustCompile(`(?m)^ +`)
		line := strings.Count(string(good[:indents.FindIndex(good)[0]]), "\n") + 1
		colon := regexp.MustCompile(`(?m)^ *[\w-]+: `).FindIndex(good)[1] - 1
		before, after := string(good[:colon]), string(good[colon+1:])
		colonLine := strings.Count(before, "\n") + 1
		for want, text := range map[string]string{
			fmt.Sprintf("line %d is indented with a tab", line):            indents.ReplaceAllString(string(good), "\t"),
			fmt.Sprintf("line %d is indented with a no-break space", line): indents.ReplaceAllString(string(good), "\u00a0\u00a0"),
			fmt.Sprintf("line %d has a no-break space", colonLine):         before + "\u00a0" + after,
			fmt.Sprintf("line %d has an invisible character", colonLine):   before + "\u200b " + after,
		} {
			if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			if out, err := runIn(t, dir, tt.args); err == nil || !strings.Contains(out, want) || !strings.Contains(out, filepath.Base(path)) {
				t.Errorf("%s: want %q about %s, got %v: %s", tt.args, want, tt.file, err, out)
			}
		}
		if err := os.WriteFile(path, good, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}
