package browser_test

import (
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testpostgres"
	"fencepost/scripts/testkit/testtools"
	"fencepost/scripts/tests/browser"
)

// startPostgres17 starts a server that has login triggers, which --fence-login needs. It points the PG variables at it.
func startPostgres17(t *testing.T) {
	t.Helper()
	testtools.Need(t, "micromamba")
	dir, err := os.MkdirTemp("", "fencepost-postgres") // the server may run as another user, who can't reach t.TempDir
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	shell(t, `chmod 755 "$1" && micromamba create -q -y -p "$1/server" -c conda-forge postgresql=17`, dir)
	t.Setenv("PATH", dir+"/server/bin:"+os.Getenv("PATH"))
	server, err := url.Parse(testpostgres.Start(t))
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("PGHOST", server.Hostname())
	t.Setenv("PGPORT", server.Port())
	t.Setenv("PGDATABASE", "postgres")
	t.Setenv("PGUSER", server.User.Username())
}

func shell(t *testing.T, script string, args ...string) {
	t.Helper()
	if out, err := exec.Command("sh", append([]string{"-ec", script, "sh"}, args...)...).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

func TestTheReleaseDialogsAdviceFencesPostgreSQL(t *testing.T) {
	b := browser.Start(t)
	c := start(t, nodes.Config{Count: 1})
	startPostgres17(t)
	t.Setenv("PATH", filepath.Dir(c.Program)+":"+os.Getenv("PATH"))
	t.Setenv("FENCEPOST_ENDPOINTS", c.Endpoints())
	shell(t, `psql -c 'CREATE ROLE jobs LOGIN; CREATE TABLE report (n int); GRANT ALL ON report TO jobs'
		fencepost guard sql --dialect postgres --protect-login jobs=payroll | psql -v ON_ERROR_STOP=1`)
	t.Setenv("PGUSER", "jobs")

	// A job prints its PGOPTIONS once it has fenced the login. It renews too rarely to notice a release, as if it had stalled.
	startJob := func(holder string) *cli.Lock {
		return cli.StartLock(t, testtools.PatientProgram(t), os.Environ(), "payroll", "--holder", holder, "--fence-login", "--ttl=1h", "--wait=5m", "--timeout=2m",
			"--", "sh", "-c", "printenv PGOPTIONS; exec sleep 600")
	}
	wantWrite := func(job *cli.Lock, want string) {
		t.Helper()
		psql := exec.Command("psql", "-c", "INSERT INTO report VALUES (1)")
		psql.Env = append(os.Environ(), "PGOPTIONS="+job.Lines(1)[0])
		if out, err := psql.CombinedOutput(); !strings.Contains(string(out), want) {
			t.Fatalf("the job's write: got %s (%v), want %s", out, err, want)
		}
	}
	const accepted, refused = "INSERT 0 1", "stale_token"

	// With a waiter, the next holder does the fencing.
	first := startJob("first")
	wantWrite(first, accepted)
	second := startJob("second")
	c.API.AwaitQueue("payroll", 1)
	p := openPage(b, c.Nodes[0], "#/leases/payroll")
	press(p, ".holder", "Release")
	says(p, "dialog[open]", `first.*next holder does the fencing`, `fencepost lock`)
	keepPicture(t, p, "with-a-waiter.png")
	press(p, "dialog[open]", "Release")
	wantWrite(second, accepted)
	wantWrite(first, refused)

	// Without one, the dialog's command does.
	p.Await("the dialog is gone", `!document.querySelector('dialog')`)
	says(p, ".holder", `second`)
	press(p, ".holder", "Release")
	says(p, "dialog[open]", `second.*fencepost lock`, `next holder`)
	var command string
	p.Must(`document.querySelector('dialog[open] pre').innerText`, &command)
	press(p, "dialog[open]", "Release")
	says(p, ".detail", `Nobody holds it`)
	wantWrite(second, accepted)
	shell(t, command)
	wantWrite(second, refused)
}
