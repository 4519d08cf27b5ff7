package main

import (
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"fencepost/client"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/lock"
	"fencepost/cmd/fencepost/internal/options"
	"fencepost/httpapi/wire"
)

// outcomesFile lists the codes of each outcome, with their statuses. The Python tests read it, too.
const outcomesFile = "../../httpapi/wire/testdata/outcomes.json"

func sourceOf(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func classifiedCodes(t *testing.T) (outcomes map[string]map[wire.Code]int) {
	t.Helper()
	if err := json.Unmarshal([]byte(sourceOf(t, outcomesFile)), &outcomes); err != nil {
		t.Fatal(err)
	}
	return outcomes
}

func TestP10_EveryCodeIsClassified(t *testing.T) {
	t.Parallel()
	statuses := map[wire.Code]int{}
	for _, codes := range classifiedCodes(t) {
		maps.Copy(statuses, codes)
	}
	files, _ := filepath.Glob("../../httpapi/wire/*.go")
	constant := regexp.MustCompile(`\bCode\w*\s*= (?:Code\()?"(\w+)"`)
	for _, file := range files {
		for _, match := range constant.FindAllStringSubmatch(sourceOf(t, file), -1) {
			code := wire.Code(match[1])
			if status, _ := code.HTTP(); status != statuses[code] {
				t.Errorf("%s with status %d is missing in %s", code, status, outcomesFile)
			}
			delete(statuses, code)
		}
	}
	if len(statuses) > 0 {
		t.Errorf("not codes of package wire: %v", slices.Sorted(maps.Keys(statuses)))
	}
}

// errorsOfChanges returns the errors of a write and of a restore that are answered with a problem.
func errorsOfChanges(t *testing.T, p wire.Problem) []error {
	t.Helper()
	n := newFakeNode(t, map[string]http.HandlerFunc{"PUT /v1/kv/k": problemAnswer(p), "POST /v1/snapshot/restore": problemAnswer(p)})
	c, err := client.New([]string{n.URL}, client.WithoutRetry(), client.WithAttemptTimeout(options.MaxSpan))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	_, put := c.Put(t.Context(), "k", nil, client.Write{Token: 5})
	open := func() (io.ReadCloser, error) { return io.NopCloser(strings.NewReader("b")), nil }
	_, restore := c.Restore(t.Context(), 1, open, client.RestoreOptions{})
	return []error{put, restore}
}

func TestP10_EveryCodeHasItsErrorAndExitCode(t *testing.T) {
	t.Parallel()
	for outcome, codes := range classifiedCodes(t) {
		for code := range codes {
			want := map[string]int{"refused": exitRefused, "unavailable": exitUnavailable, "unknown": exitUnknown}[outcome]
			lockExit := exitNotAcquired
			if code == wire.CodeInvalidRequest {
				want, lockExit = exitUsage, exitUsage
			}
			for _, err := range errorsOfChanges(t, wire.Problem{Code: code}) {
				var refusal *client.Error
				if errors.Is(err, client.ErrUnavailable) != (outcome == "unavailable") || errors.Is(err, client.ErrUnknown) != (outcome == "unknown") ||
					outcome == "refused" && (!errors.As(err, &refusal) || refusal.Code != code) {
					t.Errorf("%s: got %v, want %s", code, err, outcome)
				}
				if got, ofLock := exit.Code(err), exit.Code(lock.NotAcquired(err)); got != want || ofLock != lockExit {
					t.Errorf("%s: exit code %d and %d of lock, want %d and %d", code, got, ofLock, want, lockExit)
				}
			}
		}
	}
}
