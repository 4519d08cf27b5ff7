//go:build suite

package edges

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testdocs"
	"fencepost/scripts/testkit/testtools"
)

// A recipeSite is a cluster with permissions, and a directory that stands for /usr/local/bin.
type recipeSite struct {
	*nodes.TestCluster
	dir, token string
}

// recipeJob is the work. It fails while the file "fail" is there, and removes it.
const recipeJob = `#!/bin/sh
mkdir running || echo overlap >> log
while [ -e hold ]; do sleep 0.05; done
if rm fail 2>/dev/null; then result=failed; else result=done; fi
echo $result $FENCEPOST_PERIOD >> log
rmdir running
[ $result = done ]
`

func newRecipeSite(t *testing.T) *recipeSite {
	s := &recipeSite{dir: t.TempDir()}
	s.token = cli.AddPrincipal(t, s.dir+"/auth.yaml", "job", "--acquire", "", "--read", "", "--write", "")
	s.TestCluster = testtools.StartNodes(t, 1, "--auth-file", s.dir+"/auth.yaml")
	if err := os.Symlink(s.Program, s.dir+"/fencepost"); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"backup", "report", "billing"} {
		s.write(name, recipeJob)
	}
	return s
}

// write has another process write the file: our own open files make an exec fail in parallel tests.
func (s *recipeSite) write(name, text string) {
	s.T.Helper()
	if out, err := exec.Command("sh", "-c", `printf %s "$1" > "$0" && chmod +x "$0"`, filepath.Join(s.dir, name), text).CombinedOutput(); err != nil {
		s.T.Fatalf("%v: %s", err, out)
	}
}

func (s *recipeSite) remove(name string) {
	s.T.Helper()
	if err := os.Remove(filepath.Join(s.dir, name)); err != nil {
		s.T.Fatal(err)
	}
}

func (s *recipeSite) awaitJob() {
	s.T.Helper()
	poll.Eventually(s.T, "the job runs", func() bool { _, err := os.Stat(s.dir + "/running"); return err == nil })
}

func (s *recipeSite) awaitWaiters(lease string, count uint64) {
	s.T.Helper()
	poll.Eventually(s.T, "the others wait", func() bool {
		return s.Nodes[0].Do("GET", "/v1/leases/"+lease, "", "Authorization", "Bearer "+s.token).Number("queue_length") == count
	})
}

func (s *recipeSite) log() []string {
	text, _ := os.ReadFile(s.dir + "/log") // missing until a job has ended
	return strings.FieldsFunc(string(text), func(r rune) bool { return r == '\n' })
}

// A recipeCopy is one machine's start of a recipe.
type recipeCopy struct {
	t   testing.TB
	cmd *exec.Cmd
	out bytes.Buffer
}

func (s *recipeSite) begin(argv []string, env ...string) *recipeCopy {
	s.T.Helper()
	ctx, cancel := context.WithTimeout(s.T.Context(), 3*time.Minute)
	r := &recipeCopy{t: s.T, cmd: exec.CommandContext(ctx, argv[0], argv[1:]...)}
	r.cmd.Dir, r.cmd.Stdout, r.cmd.Stderr, r.cmd.WaitDelay = s.dir, &r.out, &r.out, time.Second
	r.cmd.Env = append([]string{
		"PATH=" + s.dir + ":/usr/bin:/bin", "FENCEPOST_ENDPOINTS=" + s.Endpoints(), "FENCEPOST_AUTH_TOKEN=" + s.token,
		"FENCEPOST_TTL=10m", "FENCEPOST_TIMEOUT=2m",
	}, env...)
	if err := r.cmd.Start(); err != nil {
		s.T.Fatal(err)
	}
	s.T.Cleanup(func() { cancel(); r.cmd.Wait() })
	return r
}

func (r *recipeCopy) want(code int, said string) {
	r.t.Helper()
	r.cmd.Wait()
	if got := r.cmd.ProcessState.ExitCode(); got != code || !strings.Contains(r.out.String(), said) {
		r.t.Errorf("%q: exit %d, want %d with %q: %s", r.cmd.Args, got, code, said, &r.out)
	}
}

// recipePart returns the groups of the one match in a recipe.
func recipePart(t *testing.T, heading, pattern string) []string {
	t.Helper()
	var found [][]string
	for _, block := range testdocs.Blocks(t, "docs/guide/recipes.md", heading, "") {
		found = append(found, regexp.MustCompile(pattern).FindAllStringSubmatch(block.Text, -1)...)
	}
	if len(found) != 1 {
		t.Fatalf("%s has %d matches of %s", heading, len(found), pattern)
	}
	return found[0][1:]
}

// recipeCron reads the table as cron does: a shell gets the line, with the table's PATH.
func recipeCron(t *testing.T, dir string) []string {
	// Cron would turn a % into a newline.
	m := recipePart(t, "Cron", "^(PATH=.*)\n(?:FENCEPOST_\\w+=.*\n)+(?:\\S+ +){5}root +(fencepost [^%\n]*)\n$")
	return []string{"env", strings.ReplaceAll(m[0], "/usr/local/bin", dir), "/bin/sh", "-c", "exec " + m[1]}
}

// recipeUnit is a unit's one command. The systemd suite runs the whole unit.
func recipeUnit(t *testing.T, heading, dir string) []string {
	arguments := recipePart(t, heading, `(?m)^ExecStart=fencepost ([^%$"']*?)$`)[0]
	return strings.Fields(dir + "/fencepost " + strings.ReplaceAll(arguments, "/usr/local/bin", dir))
}

func recipePod(t *testing.T, dir string) (argv []string) {
	var cronJob struct {
		Spec struct {
			JobTemplate struct {
				Spec struct {
					Template struct {
						Spec struct{ Containers []struct{ Command []string } }
					}
				}
			} `yaml:"jobTemplate"`
		}
	}
	if err := yaml.Unmarshal([]byte(testdocs.Blocks(t, "docs/guide/recipes.md", "A Kubernetes CronJob", "yaml")[0].Text), &cronJob); err != nil {
		t.Fatal(err)
	}
	variable := recipePart(t, "A Kubernetes CronJob", `- name: (\w+)\s+valueFrom:\s+fieldRef: .*batch.kubernetes.io/job-name`)[0]
	for _, word := range cronJob.Spec.JobTemplate.Spec.Template.Spec.Containers[0].Command {
		if strings.HasPrefix(word, "/") {
			word = dir + word
		}
		argv = append(argv, strings.ReplaceAll(word, "$("+variable+")", "report-29970900"))
	}
	return argv
}

// recipeOutages starts a recipe with bad credentials, and with the cluster down.
func recipeOutages(s *recipeSite, argv []string) {
	s.T.Helper()
	s.begin(argv, "FENCEPOST_AUTH_TOKEN=wrong").want(cli.ExitNotAcquired, "unauth")
	down := []string{"FENCEPOST_ENDPOINTS=" + testtools.DeadURL(s.T), "FENCEPOST_WAIT=0s", "FENCEPOST_TIMEOUT=200ms"}
	s.begin(argv, down...).want(cli.ExitNotAcquired, "unavailable")
}

func TestEdgeRecipesRunOnce(t *testing.T) {
	t.Parallel()
	for _, recipe := range []struct {
		name, lease, job string
		argv             func(*testing.T, string) []string
	}{
		{"cron", "nightly", "backup", recipeCron},
		{"systemd", "nightly", "backup", func(t *testing.T, dir string) []string { return recipeUnit(t, "A systemd timer", dir) }},
		{"kubernetes", "report", "report", recipePod},
	} {
		scenario := func(name string, failures int, f func(s *recipeSite, argv []string)) {
			t.Run(recipe.name+"/"+name, func(t *testing.T) {
				t.Parallel()
				s := newRecipeSite(t)
				f(s, recipe.argv(t, s.dir))
				log := s.log()
				done := slices.DeleteFunc(slices.Clone(log), func(line string) bool { return !strings.HasPrefix(line, "done ") })
				// If midnight passes during the test, there is a run for each of the two days.
				if len(done) == 0 || len(slices.Compact(slices.Clone(done))) != len(done) || len(log) != len(done)+failures {
					t.Errorf("want %d failures and one success, got %q", failures, log)
				}
			})
		}
		for failures, name := range []string{"together", "together and the first fails"} {
			scenario(name, failures, func(s *recipeSite, argv []string) {
				s.write("hold", "")
				if failures > 0 {
					s.write("fail", "")
				}
				first := s.begin(argv)
				s.awaitJob()
				second, third := s.begin(argv), s.begin(argv)
				s.awaitWaiters(recipe.lease, 2)
				s.remove("hold")
				first.want(failures, "")
				second.want(0, "")
				third.want(0, "")
				if mail := second.out.String() + third.out.String(); recipe.name == "cron" && mail != "" {
					s.T.Errorf("cron would mail %q", mail)
				}
			})
		}
		scenario("one after another, after every kind of failure", 1, func(s *recipeSite, argv []string) {
			recipeOutages(s, argv)
			s.remove(recipe.job)
			s.begin(argv).want(cli.ExitNotFound, recipe.job)
			s.write(recipe.job, recipeJob)
			s.write("fail", "")
			s.begin(argv).want(1, "")
			for range 3 {
				s.begin(argv).want(0, "")
			}
		})
		scenario("the first dies with the lease", 0, func(s *recipeSite, argv []string) {
			s.write(recipe.job, "#!/bin/sh\nmkdir running\nexec sleep 300\n")
			first := s.begin(argv, "FENCEPOST_TTL=1h")
			s.awaitJob()
			first.cmd.Process.Kill()
			first.want(-1, "")
			s.remove("running")
			s.remove(recipe.job)
			s.write(recipe.job, recipeJob)
			second := s.begin(argv)
			s.awaitWaiters(recipe.lease, 1)
			// A release saves the test from waiting for the dead holder's TTL.
			token := s.Nodes[0].Do("GET", "/v1/leases/"+recipe.lease, "", "Authorization", "Bearer "+s.token).Number("token")
			s.begin([]string{s.Program, "release", recipe.lease, "--token", fmt.Sprint(token)}).want(0, "")
			second.want(0, "")
		})
		scenario("every request gets a 503 first", 0, func(s *recipeSite, argv []string) {
			proxy, refused := recipeFlakyProxy(s)
			s.begin(argv, "FENCEPOST_ENDPOINTS="+proxy).want(0, "")
			if _, ok := refused.Load("POST /v1/leases/" + recipe.lease + "/acquire"); !ok || len(s.log()) != 1 {
				s.T.Errorf("the acquire got a 503: %t; the job wrote %q", ok, s.log())
			}
			s.begin(argv).want(0, "")
		})
	}
}

// recipeFlakyProxy answers the first request for each method and path with 503.
func recipeFlakyProxy(s *recipeSite) (endpoint string, refused *sync.Map) {
	node := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: s.Nodes[0].HTTP})
	refused = new(sync.Map)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, again := refused.LoadOrStore(r.Method+" "+r.URL.Path, true)
		if !again || r.URL.Path == "/v1/cluster" { // or the client would learn the way around us
			http.Error(w, "not now", http.StatusServiceUnavailable)
			return
		}
		node.ServeHTTP(w, r)
	}))
	s.T.Cleanup(proxy.Close)
	return proxy.URL, refused
}

func TestEdgeRecipeShell(t *testing.T) {
	t.Parallel()
	s := newRecipeSite(t)
	script := recipePart(t, "A shell script", `(?s)count.sh <<'END'\n(.*?)END\n`)[0]
	s.write("count.sh", script)
	count := []string{s.dir + "/count.sh"}
	under := func(lease string) []string { return []string{s.Program, "lock", lease, "--", count[0]} }

	s.write("hold", "")
	holder := s.begin([]string{s.Program, "lock", "counter", "--", "backup"})
	s.awaitJob()
	copies := []*recipeCopy{s.begin(count), s.begin(under("other")), s.begin(under("counter-2"))}
	s.awaitWaiters("counter", 3)
	s.remove("hold")
	for _, c := range append(copies, holder) {
		c.want(0, "")
	}
	for _, argv := range [][]string{count, {"sh", "count.sh"}, under("counter")} {
		s.begin(argv).want(0, "")
	}

	s.write("hurried.sh", strings.Replace(script, "--wait 1m", "", 1))
	recipeOutages(s, []string{s.dir + "/hurried.sh"})
	s.begin([]string{s.Program, "lock", "counter", "--", "fencepost", "lock", "other", "--", "env", "FENCEPOST_WAIT=0s", "hurried.sh"}).want(cli.ExitNotAcquired, "lease_held")
	// A failed read must not start the count again.
	blind := cli.AddPrincipal(t, s.dir+"/auth.yaml", "blind", "--acquire", "", "--write", "")
	poll.Eventually(t, "the node knows the principal", func() bool {
		return s.Nodes[0].Do("GET", "/v1/kv/visits", "", "Authorization", "Bearer "+blind).Status == http.StatusForbidden
	})
	s.begin(count, "FENCEPOST_AUTH_TOKEN="+blind).want(1, "may not read")
	s.begin([]string{"sh", "-c", `echo "[$(fencepost kv get visits)]"`}).want(0, "[6]")
}

func TestEdgeRecipeStandby(t *testing.T) {
	t.Parallel()
	s := newRecipeSite(t)
	argv := recipeUnit(t, "A standby service", s.dir)
	s.begin(argv, "FENCEPOST_AUTH_TOKEN=wrong").want(cli.ExitNotAcquired, "unauth")

	s.write("hold", "")
	s.write("fail", "")
	s.Kill(s.Nodes[0])
	first := s.begin(argv)
	s.Launch(s.Nodes[0])
	s.awaitJob()
	second, stopped := s.begin(argv), s.begin(argv)
	s.awaitWaiters("billing", 2)
	if err := stopped.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	stopped.want(cli.ExitNotAcquired, "not acquired")
	s.remove("hold")
	first.want(1, "")
	second.want(0, "")
	if got, want := s.log(), []string{"failed", "done"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
