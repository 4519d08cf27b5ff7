package manual

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/testdocs"
	"fencepost/scripts/testkit/testtools"
)

// shellSetup makes the examples cheap and independent of the machine's speed. make uses the binary
// that the tests have built, "make run" goes to the background as if in another terminal, and
// "make test" is a dry run. Timeouts are long, and the data of "make run" is in memory.
const shellSetup = `
export FENCEPOST_TIMEOUT=2m FENCEPOST_TTL=10m FENCEPOST_DISK_BOUND=2m READY_SECONDS=120
export FENCEPOST_HEARTBEAT_TIMEOUT=2s FENCEPOST_ELECTION_TIMEOUT=2s FENCEPOST_LEADER_LEASE=2s
make() {
  case $1 in
    test) command make -n test >/dev/null ;;
    run)
      mkdir .run && mount -t tmpfs none .run
      ({ TMPDIR=$PWD/.run command make -o build run; echo @exited; } >.run/log 2>&1 </dev/null &)
      until grep -qs 'is ready' .run/log; do
        if grep -qs @exited .run/log; then cat .run/log; exit 1; fi
        sleep 0.05
      done ;;
    *) command make -o build "$@" ;;
  esac
}
`

const (
	setPath = `export PATH="$PWD/bin:$PATH" no_proxy=127.0.0.1` + "\n"
	// startOneNode stands in for three. A single node has no elections, which curl would not sit out.
	startOneNode = setPath + `FENCEPOST_NODES=1 make run
curl() { command curl "${@/127.0.0.1:700[23]/127.0.0.1:7001}"; }
`
)

// The commands of every page under docs work when they are pasted.
func TestDocumentedCommands(t *testing.T) {
	t.Parallel()
	var pages int
	err := fs.WalkDir(os.DirFS(checkout.Root(t)), "docs", func(page string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(page) != ".md" || !strings.Contains(checkout.Read(t, page), "\n```sh\n") {
			return err
		}
		pages++
		t.Run(filepath.Base(page), func(t *testing.T) {
			t.Parallel()
			prepare := prepareFor(t, page)
			runPage(t, checkout.Built(t), page, prepare)
		})
		return nil
	})
	if want := 15; err != nil || pages < want {
		t.Errorf("%d pages have commands, want at least %d; error: %v", pages, want, err)
	}
}

// prepareFor returns the commands that start what a page expects. With -short, it skips slow pages.
func prepareFor(t *testing.T, page string) string {
	t.Helper()
	name := filepath.Base(page)
	ownCluster := slices.ContainsFunc(pasted(t, page), func(b testdocs.Block) bool { return strings.Contains(b.Text, "make cluster") })
	slow := []string{"databases.md", "fence.md", "database-life.md", "django.md", "terraform.md", "go.md", "partitions.md", "service.md"}
	if testing.Short() && (ownCluster || slices.Contains(slow, name)) {
		t.Skip("slow: starts several servers, or the compiler")
	}
	switch {
	case ownCluster:
		return setPath
	case name == "databases.md" || name == "fence.md" || name == "database-life.md":
		return startOneNode + startPostgres(t)
	case name == "django.md":
		return startOneNode + startDjango(t)
	case name == "monitoring.md" || name == "http.md":
		testtools.Need(t, "jq")
	case name == "backups.md":
		testtools.Need(t, "jq")
	case name == "terraform.md":
		return startOneNode + copyTerraform(t)
	case name == "python.md" || name == "election.md" || name == "mirror.md":
		testtools.Need(t, "python3")
	}
	return startOneNode
}

// startPostgres has the shell start a PostgreSQL of its own, and find it as the page says.
func startPostgres(t *testing.T) string {
	t.Helper()
	servers, _ := filepath.Glob("/usr/lib/postgresql/*/bin/postgres")
	if err := exec.Command("python3", "-c", "import psycopg").Run(); err != nil || len(servers) == 0 {
		testtools.Missing(t, "needs PostgreSQL and psycopg")
	}
	return fmt.Sprintf(`
export PGUSER=postgres PGHOST=$(mktemp -d)
chown postgres "$PGHOST"
as_postgres() { (cd / && setpriv --reuid=postgres --regid=postgres --clear-groups %s/"$@" >/dev/null); }
as_postgres initdb -D "$PGHOST/data" -A trust --no-sync
as_postgres pg_ctl -D "$PGHOST/data" -o "-k $PGHOST -c listen_addresses= -c wal_level=logical" -w -l "$PGHOST/log" start
`, filepath.Dir(servers[len(servers)-1]))
}

// startDjango is startPostgres for a page that also needs Django.
func startDjango(t *testing.T) string {
	t.Helper()
	if err := exec.Command("python3", "-c", "import django").Run(); err != nil {
		testtools.Missing(t, "needs Django")
	}
	return startPostgres(t)
}

// copyTerraform has the shell find Terraform, or else OpenTofu, in a directory that checkout.RunIsolated doesn't hide.
func copyTerraform(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	if out, err := exec.Command("cp", testtools.Terraform(t), dir+"/terraform").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return fmt.Sprintf("\nexport PATH=\"%s:$PATH\" CHECKPOINT_DISABLE=1 TF_CLI_CONFIG_FILE=/dev/null\n", dir)
}

// pasted are the blocks of a page that readers can paste. Those for other machines are marked as console.
func pasted(t *testing.T, page string) []testdocs.Block {
	t.Helper()
	return testdocs.Blocks(t, page, "", "sh")
}

// runPage pastes all commands of a page into a shell, in a copy of the sources. Each command must succeed, unless the page shows its error.
// It returns all output.
func runPage(t *testing.T, dir, page, prepare string) string {
	t.Helper()
	all := pasted(t, page)
	script := "trap 'echo \"@failed $BASH_COMMAND@\"' ERR\n" + shellSetup + prepare + "\n"
	for i, b := range all {
		// The trap misses a failure inside a chain of &&, so the block's status is repeated for it.
		script += fmt.Sprintf("echo @block%d@\n%s(exit $?)\n", i, b.Text)
	}
	// What reads the terminal by mistake swallows the commands behind it, and this one.
	out := checkout.RunIsolated(t, dir, script+"echo @end@\n")
	for i, b := range all {
		_, printed, ran := strings.Cut(out, fmt.Sprintf("@block%d@\n", i))
		printed, _, ended := strings.Cut(printed, "@block")
		if !ended {
			printed, _, ended = strings.Cut(printed, "@end@")
		}
		if !ran || !ended {
			t.Fatalf("%s: these commands did not end:\n%s\n%s", page, b.Text, out)
		}
		if !strings.Contains(b.Output, "waiting for lease") {
			printed = progress.ReplaceAllString(printed, "")
		}
		if b.Output != "" && !shown(b.Output).MatchString(failures.ReplaceAllString(printed, "")) {
			t.Errorf("%s:\n%sprinted\n%s\nand not, as the page shows,\n%s", page, b.Text, printed, b.Output)
		}
		if strings.Contains(printed, "@failed") && !strings.Contains(b.Output, "fencepost: ") {
			t.Errorf("%s:\n%sfailed:\n%s", page, b.Text, printed)
		}
	}
	if t.Failed() {
		t.Log(out)
	}
	return out
}

var (
	numbers = regexp.MustCompile(`[0-9]+`)
	spaces  = regexp.MustCompile(`\s+`)
	// A command that has to wait for longer says so, and a page need not show it.
	progress = regexp.MustCompile(`(?m)^fencepost: (waiting for|got) lease .*\n`)
	failures = regexp.MustCompile(`(?s)@failed .*?@\n`)
)

// shown matches the output that a page shows: any numbers will do for its numbers, and
// anything for its "…".
func shown(output string) *regexp.Regexp {
	s := regexp.QuoteMeta(strings.TrimSpace(output))
	s = strings.ReplaceAll(s, "…", "(?s:.*?)")
	return regexp.MustCompile(`^\s*` + spaces.ReplaceAllString(numbers.ReplaceAllString(s, "[0-9]+"), `\s+`) + `\s*$`)
}
