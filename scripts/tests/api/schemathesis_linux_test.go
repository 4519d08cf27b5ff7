//go:build suite

package api

import (
	"bytes"
	"cmp"
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"fencepost/scripts/testkit/clienttest"
	"fencepost/scripts/testkit/testnet"
	"fencepost/scripts/testkit/testtools"
)

// workVariable tells the child process where its parent has installed Schemathesis.
const workVariable = "FENCEPOST_TEST_SCHEMATHESIS"

// leftOut are the calls that schemathesis.toml disables.
var leftOut = []string{"join", "removeMember", "transfer", "restore", "watch", "mirror", "stream", "trunk"}

// Schemathesis makes up requests from the document, valid and invalid ones, and checks each answer against it.
// It runs in a network namespace, so that nothing it makes up can reach another machine.
func TestSchemathesis(t *testing.T) {
	t.Parallel()
	if !testnet.IsChild() {
		testnet.RunAsChild(t, workVariable+"="+installSchemathesis(t))
		return
	}
	testnet.OfChild(t)
	cluster := startSecureCluster(t, 1)
	shell := &clienttest.Shell{T: t, Dir: os.Getenv(workVariable), Env: append(cluster.ClientEnv(), "PYTHONHASHSEED=0")}
	seed := cmp.Or(os.Getenv("FENCEPOST_TEST_SEED"), "1")
	examples := cmp.Or(os.Getenv("FENCEPOST_TEST_EXAMPLES"), "10")

	shell.Run("venv/bin/schemathesis", "run", documentPath(t), "--no-color", "--seed", seed, "--max-examples", examples)

	statuses, requests := readAnswers(t, filepath.Join(shell.Dir, "answers.jsonl"))
	for _, call := range documentedCalls(t) {
		switch {
		case slices.Contains(leftOut, call):
			if len(statuses[call]) > 0 {
				t.Errorf("%s was called, and should be left out", call)
			}
		case slices.Contains(statuses[call], http.StatusInternalServerError):
			t.Errorf("%s answered 500", call)
		case !slices.ContainsFunc(statuses[call], isSuccess):
			t.Errorf("%s never succeeded, so its answer was not checked: %v", call, statuses[call])
		}
	}
	t.Logf("seed %s: %d requests to %d calls", seed, requests, len(statuses))
}

func isSuccess(status int) bool { return status < http.StatusBadRequest }

// installSchemathesis returns a directory with the configuration, and the program in venv/.
func installSchemathesis(t *testing.T) string {
	testtools.Need(t, "python3")
	shell := shellInCopyOf(t, "testdata/schemathesis")
	shell.Run("python3", "-m", "venv", "venv")
	shell.Run("venv/bin/pip", "install", "--quiet", "--disable-pip-version-check", "--no-compile", "--no-deps", "-r", "requirements.txt")
	return shell.Dir
}

// readAnswers returns the different statuses of each call, as hooks.py has recorded them.
func readAnswers(t *testing.T, path string) (statuses map[string][]int, requests int) {
	t.Helper()
	lines, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	statuses = map[string][]int{}
	for line := range bytes.Lines(lines) {
		var answer struct {
			Call   string
			Status int
		}
		if err := json.Unmarshal(line, &answer); err != nil {
			t.Fatal(err)
		}
		requests++
		if !slices.Contains(statuses[answer.Call], answer.Status) {
			statuses[answer.Call] = append(statuses[answer.Call], answer.Status)
		}
	}
	return statuses, requests
}

// documentedCalls lists the operations of the document. LOCK and UNLOCK are extensions, which Schemathesis doesn't see.
func documentedCalls(t *testing.T) (calls []string) {
	t.Helper()
	text, err := os.ReadFile(documentPath(t))
	if err != nil {
		t.Fatal(err)
	}
	var document struct {
		Paths map[string]map[string]struct{ OperationID string }
	}
	if err := json.Unmarshal(text, &document); err != nil {
		t.Fatal(err)
	}
	for _, methods := range document.Paths {
		for _, method := range []string{"get", "put", "post", "delete"} {
			if call := methods[method].OperationID; call != "" {
				calls = append(calls, call)
			}
		}
	}
	if len(calls) <= len(leftOut) {
		t.Fatalf("the document has only these calls: %v", calls)
	}
	return calls
}
