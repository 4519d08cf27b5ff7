//go:build conformance && linux

package conformance

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"fencepost/scripts/testkit/testtools"
)

// The Go client is built with a planted bug, and the suite has to fail in the case for that bug.
func TestBrokenClientsAreCaught(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ bug, testCase, complaint string }{
		{"lease-counted-from-the-answer", "C5_late_grant", "work has started under a lease that somebody else holds"},
		{"new-key-on-retry", "C3_lost_answers", "was retried with a new key"},
	} {
		t.Run(tt.bug, func(t *testing.T) {
			t.Parallel()
			const control = "C11_guarded_keys" // passes, so the client is broken in nothing else
			adapter := buildGoAdapter(t, "-overlay", plant(t, tt.bug))
			suite := exec.Command(os.Args[0], "-test.v", "-test.run", "TestClients/adapter/"+tt.testCase+"|TestClients/adapter/"+control, "-adapter", adapter)
			out, err := suite.CombinedOutput()
			for _, want := range []string{"--- FAIL: TestClients/adapter/" + tt.testCase, tt.complaint, "--- PASS: TestClients/adapter/" + control} {
				if err == nil || !strings.Contains(string(out), want) {
					t.Fatalf("the suite ended with %v, want a failure with %q:\n%s", err, want, out)
				}
			}
		})
	}
}

// plant applies a patch to copies of its files, and returns an overlay for go build.
func plant(t *testing.T, bug string) (overlay string) {
	t.Helper()
	testtools.Need(t, "patch")
	s, dir := newScene(t, "", nil), t.TempDir()
	repository, err := filepath.Abs(root)
	s.must(err)
	patch := filepath.Join(repository, "scripts/tests/planted", bug+".patch")
	text, err := os.ReadFile(patch)
	s.must(err)
	replace := map[string]string{}
	for _, m := range regexp.MustCompile(`(?m)^\+\+\+ b/(.*)$`).FindAllStringSubmatch(string(text), -1) {
		original, copied := filepath.Join(repository, m[1]), filepath.Join(dir, m[1])
		source, err := os.ReadFile(original)
		s.must(err)
		s.must(os.MkdirAll(filepath.Dir(copied), 0o700))
		s.must(os.WriteFile(copied, source, 0o600))
		replace[original] = copied
	}
	if out, err := exec.Command("patch", "-p1", "-F0", "-d", dir, "-i", patch).CombinedOutput(); err != nil {
		t.Fatalf("applying %s: %v\n%s", patch, err, out)
	}
	text, err = json.Marshal(fields{"Replace": replace})
	s.must(err)
	overlay = filepath.Join(dir, "overlay.json")
	s.must(os.WriteFile(overlay, text, 0o600))
	return overlay
}

func TestEveryRuleHasACase(t *testing.T) {
	page, err := os.ReadFile(root + "/docs/reference/clients.md")
	if err != nil {
		t.Fatal(err)
	}
	checked := map[string]bool{}
	for _, m := range regexp.MustCompile(`\*\*(C\d+):`).FindAllStringSubmatch(string(page), -1) {
		checked[m[1]] = false
	}
	for _, c := range cases() {
		rule, _, _ := strings.Cut(c.name, " ")
		if _, ok := checked[rule]; !ok {
			t.Errorf("%q cites no rule", c.name)
		}
		checked[rule] = true
	}
	for rule, ok := range checked {
		if !ok {
			t.Errorf("rule %s has no case", rule)
		}
	}
}
