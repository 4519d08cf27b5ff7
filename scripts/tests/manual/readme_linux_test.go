//go:build suite

package manual

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/testdocs"
	"fencepost/scripts/testkit/testtools"
)

// newUser prepares the shell of the README's reader. "make run" really builds, and goes to the
// background as if in another terminal, where it replaces an earlier one. "make test" is a dry run.
const newUser = companyLaptop + `
trap 'echo "@failed $BASH_COMMAND@"' ERR
trap 'cat ~/run*.log' EXIT
echo "I am $(id -un), in $PWD"
export PGHOST=$HOME KILL_FOR=10s
initdb -D ~/postgres -A trust --no-sync >/dev/null
pg_ctl -D ~/postgres -o "-k $PGHOST -c listen_addresses=" -w -l ~/postgres.log start >/dev/null
make() {
  case $1 in
    test) command make -n test >/dev/null ;;
    run)
      if [ -n "$running" ]; then
        kill -INT "$(pgrep -P "$running")"
        wait "$running" || return
      fi
      local log=~/run$running.log
      TMPDIR=$HOME env make "$@" >"$log" 2>&1 </dev/null &
      running=$!
      until grep -qs 'Ctrl-C stops it' "$log"; do
        kill -0 "$running" || exit
        sleep 0.1
      done
      cat "$log" ;;
    *) (unset "${!FENCEPOST_@}"; TMPDIR=$HOME command make "$@") ;; # long timeouts would prolong each outage
  esac
}
`

// The commands of the README work when they are pasted in one go, and also when a reader takes
// so long over each that all leases have expired before the next.
func TestReadmeCommands(t *testing.T) {
	testtools.Need(t, "git", "make", "curl", "pgrep", "initdb")
	for name, pace := range map[string]string{
		"pasted in one go": "",
		"at reading speed": `trap 'while curl -s --noproxy "*" http://127.0.0.1:7001/v1/leases | grep -q "\"held\":true"; do sleep 0.2; done' DEBUG`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			home, err := os.MkdirTemp("/tmp", "reader") // only root can reach t.TempDir
			if err != nil {
				t.Fatal(err)
			}
			defer os.Remove(home)
			// The user's shell reads the rest of the script.
			logIn := "exec scripts/tests/manual/testdata/as-user.sh " + home + " bash\n"
			out := runPage(t, checkout.Root(t), "README.md", logIn+newUser+pace)
			for _, want := range []string{"I am nobody, in " + home + "/My Projécts/", "A cluster of 3 nodes", "A cluster of 5 nodes"} {
				if !strings.Contains(out, want) {
					t.Errorf("want %q in:\n%s", want, out)
				}
			}
			for _, line := range unshownWarnings(t, out) {
				t.Errorf("the README does not show: %s", line)
			}
		})
	}
}

var warningLine = regexp.MustCompile(`(?im)^(.*\b(warn|warning|error|fatal|notice:)\W|(fencepost|curl|psql|make|bash|go): ).*$`)

// unshownWarnings returns the warnings and errors that the README lacks. Its "…" stands for none of them.
func unshownWarnings(t *testing.T, out string) []string {
	found := warningLine.FindAllString(progress.ReplaceAllString(out, ""), -1)
	for _, block := range pasted(t, "README.md") {
		for _, line := range warningLine.FindAllString(block.Output, -1) {
			found = slices.DeleteFunc(found, shown(line).MatchString)
		}
	}
	return found
}

func TestReadmeExcusesNoOtherWarning(t *testing.T) {
	for _, line := range []string{"2026/01/02 03:04:05 WARN lease lost", "fencepost: put report: no_leader", "NOTICE:  skipping", "Makefile:3: warning: x"} {
		if got := unshownWarnings(t, "fine\n"+line+"\n"); !slices.Equal(got, []string{line}) {
			t.Errorf("got %q, want %q", got, line)
		}
	}
}

func TestReadmeQuotesTheGoJob(t *testing.T) {
	quoted := testdocs.Blocks(t, "README.md", "", "go")[0].Text
	program := strings.ReplaceAll(checkout.Read(t, "examples/job/main.go"), "\n\t", "\n")
	if !strings.Contains(program, quoted) {
		t.Errorf("examples/job/main.go lacks:\n%s", quoted)
	}
}
