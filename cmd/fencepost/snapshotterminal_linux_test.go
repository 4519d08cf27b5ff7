package main

import (
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"fencepost/scripts/testkit/testtools"
)

func TestSaveAtATerminal(t *testing.T) {
	t.Parallel()
	type files = map[string]string
	const question = `Type "yes" to go on: `
	const timeout = 5 * time.Second
	program := testtools.Program(t)
	fresh, earlier, lost := emptyBackup(t, "new", 2000), emptyBackup(t, "new", 1000), emptyBackup(t, "lost", 1000)
	for name, tt := range map[string]struct {
		before   string // the content of the file b
		words    string // the end of the command line
		answer   string // "" if there must be no question
		thinking time.Duration
		code     int
		shown    string
		want     files
	}{
		"yes":                   {before: earlier, answer: "yes\n", want: files{"b": fresh}},
		"yes after the timeout": {before: earlier, words: "--timeout " + timeout.String(), thinking: timeout + time.Second, answer: "yes\n", want: files{"b": fresh}},
		"no":                    {before: earlier, answer: "\n", code: exitRefused, shown: "snapshot restore", want: files{"b": earlier}},
		"Ctrl-C":                {before: earlier, answer: ctrlC, code: exitRefused, want: files{"b": earlier}},
		"Ctrl-D":                {before: earlier, answer: "\x04", code: exitRefused, want: files{"b": earlier}},
		"stdout is redirected":  {before: earlier, words: "-o json >/dev/null", answer: "no\n", code: exitRefused, want: files{"b": earlier}},
		"stdin is redirected":   {before: earlier, words: "</dev/null", want: files{"b": fresh}},
		"stderr is redirected":  {before: earlier, words: "2>/dev/null", want: files{"b": fresh}},
		"--yes":                 {before: earlier, words: "--yes", want: files{"b": fresh}},
		"an empty file":         {want: files{"b": fresh}},
		"another cluster":       {before: lost, shown: "it is kept as", want: files{"b": fresh, "b.lost": lost}},
		"no backup":             {before: "principals:", code: exitRefused, shown: "name another file", want: files{"b": "principals:"}},
		"no backup, with --yes": {before: "principals:", words: "--yes", code: exitRefused, shown: "name another file", want: files{"b": "principals:"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			if err := os.WriteFile(filepath.Join(dir, "b"), []byte(tt.before), 0o600); err != nil {
				t.Fatal(err)
			}
			reported := make(chan struct{}, 1)
			node := newFakeNode(t, map[string]http.HandlerFunc{
				"GET /v1/snapshot": func(w http.ResponseWriter, _ *http.Request) { w.Write([]byte(fresh)) },
				"POST /v1/snapshot/saved": func(w http.ResponseWriter, r *http.Request) {
					reported <- struct{}{}
					jsonAnswer(map[string]bool{"recorded": true})(w, r)
				},
			})
			cmd := exec.Command("sh", "-c", `exec "$0" snapshot save b --endpoints "$1" `+tt.words, program, node.URL)
			cmd.Dir = dir

			s := startScreen(t, cmd)
			if tt.answer != "" {
				s.see("b is a backup of this cluster, taken 1970-01-01T00:00:01Z")
				s.see(question)
				time.Sleep(tt.thinking)
				s.press(tt.answer)
			}

			if code := s.exit(); code != tt.code {
				t.Errorf("got exit code %d, want %d", code, tt.code)
			}
			s.see(tt.shown)
			if got := filesIn(t, dir); !maps.Equal(got, tt.want) {
				t.Errorf("got %q, want %q", got, tt.want)
			}
			if got, want := len(reported) > 0, tt.code == exitDone; got != want {
				t.Errorf("the cluster was told of a saved backup: %v, want %v", got, want)
			}
		})
	}
}
