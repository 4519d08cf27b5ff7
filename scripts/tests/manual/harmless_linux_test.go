package manual

import (
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"testing"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/testtools"
)

// wantStop runs each example that contains the text. It must fail, with no more than so many calls of programs.
func wantStop(t *testing.T, text string, calls int, prepare func(example string) string) {
	t.Helper()
	pages, err := fs.Glob(os.DirFS(checkout.Root(t)), "docs/guide/*.md")
	check(t, err)
	found := false
	for _, page := range append(pages, "README.md") {
		if !strings.Contains(checkout.Read(t, page), "\n```sh\n") {
			continue
		}
		for _, block := range pasted(t, page) {
			if !strings.Contains(block.Text, text) {
				continue
			}
			found = true
			cmd := exec.CommandContext(t.Context(), "bash", "-xc", "mkdir clone && cd clone\n"+prepare(block.Text))
			cmd.Dir = t.TempDir()
			cmd.Env = []string{"PATH=" + os.Getenv("PATH")}
			out, err := cmd.CombinedOutput()
			if err == nil || len(tracedCall.FindAll(out, -1)) > calls {
				t.Errorf("%s goes on:\n%s", page, out)
			}
		}
	}
	if !found {
		t.Errorf("no example has %q", text)
	}
}

func TestExamplesLeaveAnExistingDatabaseAlone(t *testing.T) {
	testtools.Need(t, "bash")
	const programs = "createdb() { false; }; psql() { echo t; }; pg_dump() { :; }; fencepost() { :; }; python3() { :; }\n"
	wantStop(t, "createdb ", 0, func(example string) string { return programs + example })
}

// curl -f takes a redirect for a success.
func TestExamplesTakeNoRedirectForAGrant(t *testing.T) {
	testtools.Need(t, "bash", "curl", "jq")
	proxy := httptest.NewServer(http.RedirectHandler("/login", http.StatusFound))
	defer proxy.Close()
	for _, text := range []string{"grant=$(curl", "-X LOCK"} {
		wantStop(t, text, 1, func(example string) string { return documentedURL.ReplaceAllString(example, proxy.URL) })
	}
}
