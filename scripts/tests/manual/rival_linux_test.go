package manual

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/testdocs"
	"fencepost/scripts/testkit/testtools"
)

var (
	// acquireLine finds a line that gets a token or a lock. One of its groups is the name.
	acquireLine   = regexp.MustCompile(`(?m)^.*(?:\$\(fencepost acquire (\S+)|/v1/leases/(\S+)/acquire|-X LOCK .*/(tf/\S+))`)
	documentedURL = regexp.MustCompile(`http://127\.0\.0\.1:700\d|\$URL`)
	tracedCall    = regexp.MustCompile(`(?m)^\++ (fencepost|curl|psql|sh) `)
	shownRefusal  = regexp.MustCompile(`lease_held|slots_differ|returned error: (409|423)|Held|holds|is held`)
)

func wantOnlyAcquires(t *testing.T, proxy *faultproxy.Proxy) {
	t.Helper()
	for _, x := range proxy.Seen(faultproxy.Changes) {
		if call := filepath.Base(x.URL.Path); call != "acquire" && call != "cancel" && x.Method != "LOCK" {
			t.Errorf("a refused worker sent %s %s", x.Method, x.URL.Path)
		}
	}
}

// runRefused runs commands at the proxy. They must show a refusal, and fail. It returns their output.
func runRefused(t *testing.T, proxy *faultproxy.Proxy, env []string, commands string) string {
	t.Helper()
	cmd := exec.Command("bash", "-c", documentedURL.ReplaceAllString(commands, proxy.Fronts()[0].URL()))
	cmd.Dir = t.TempDir()
	cmd.Env = append(env, "PATH="+filepath.Dir(testtools.Program(t))+":"+os.Getenv("PATH"), "CLONE="+checkout.Root(t), "FENCEPOST_TIMEOUT=2m")
	out, err := cmd.CombinedOutput()
	if err == nil || !shownRefusal.Match(out) {
		t.Errorf("want a refusal and a failure of\n%s\ngot %v:\n%s", commands, err, out)
	}
	return string(out)
}

func TestPastedCommandsStopAtARefusal(t *testing.T) {
	t.Parallel()
	testtools.Need(t, "bash", "curl", "jq")
	api, proxy, env := nodeBehindProxy(t)
	env = append(env, `lock={"ID":"mine","Who":"me"}`) // as the line before an acquire sets it
	pages, err := fs.Glob(os.DirFS(checkout.Root(t)), "docs/*/*.md")
	check(t, err)
	rivals := map[string]uint64{}
	for _, page := range append(pages, "README.md") {
		if !strings.Contains(checkout.Read(t, page), "\n```sh\n") {
			continue
		}
		for _, block := range pasted(t, page) {
			found := acquireLine.FindStringSubmatch(block.Text)
			if found == nil {
				continue
			}
			name := strings.Join(found[1:], "")
			if strings.HasPrefix(name, "-") {
				continue // a loop over names from a file, whose own test has a rival
			}
			if rivals[name] == 0 {
				rivals[name] = api.Acquire(name, time.Hour)
			}
			commands := block.Text[strings.Index(block.Text, found[0]):]
			commands = strings.ReplaceAll(commands, "--wait forever", "--wait 0s") // the rival never releases
			out := runRefused(t, proxy, env, "set -x\n"+commands)
			if len(tracedCall.FindAllString(out, -1)) != 1 || strings.Contains(out, fmt.Sprintf(`"token":%d`, rivals[name])) {
				t.Errorf("%s goes on after a refusal, or gets the rival's token:\n%s", page, out)
			}
		}
	}
	wantOnlyAcquires(t, proxy)
	if want := 10; len(rivals) < want {
		t.Errorf("the examples acquire %d leases, want at least %d", len(rivals), want)
	}
}

func TestExampleProgramsWriteNothingBesideARival(t *testing.T) {
	if testing.Short() {
		t.Skip("slow: starts the compiler")
	}
	t.Parallel()
	testtools.Need(t, "bash", "python3")
	api, proxy, env := nodeBehindProxy(t)
	const (
		runGo     = `mv program main.go && go run -C "$CLONE" "$PWD/main.go"`
		runPython = `PYTHONPATH="$CLONE/client/python" python3 -B program`
	)
	shortWaits := strings.NewReplacer("time.Minute", "time.Millisecond", "wait=60", "wait=0.01", "--wait 1m", "--wait 10ms")
	for _, example := range []struct{ lease, source, run string }{
		{"daily-report", checkout.Read(t, "examples/job/main.go"), runGo},
		{"db", pastedFile(t, "docs/guide/go.md", "main.go"), runGo},
		{"python-job", pastedFile(t, "docs/guide/python.md", "job.py"), runPython},
		{"counter", pastedFile(t, "docs/guide/recipes.md", "count.sh"), "sh program"},
	} {
		api.Acquire(example.lease, time.Hour)
		runRefused(t, proxy, env, "cat > program <<'END'\n"+shortWaits.Replace(example.source)+"\nEND\n"+example.run)
	}
	wantOnlyAcquires(t, proxy)
}

// pastedFile returns the content of a file that a page's commands create.
func pastedFile(t *testing.T, page, name string) string {
	t.Helper()
	for _, block := range testdocs.Blocks(t, page, "", "sh") {
		if _, rest, found := strings.Cut(block.Text, "cat > "+name+" <<'END'\n"); found {
			content, _, _ := strings.Cut(rest, "\nEND\n")
			return content
		}
	}
	t.Fatalf("%s creates no %s", page, name)
	return ""
}
