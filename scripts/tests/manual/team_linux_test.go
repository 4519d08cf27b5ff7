package manual

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testdocs"
	"fencepost/scripts/testkit/testtools"
)

const recipesPage, monitoringPage = "docs/guide/recipes.md", "docs/operations/monitoring.md"

// A recipeUser is a shell with one of the recipes' auth tokens.
type recipeUser struct {
	t   *testing.T
	dir string
	env []string
}

func newRecipeUser(t *testing.T, principal string) recipeUser {
	c := prepareNode(t)
	u := addRecipeUser(t, c, recipesPage, principal)
	c.StartAll()
	return u
}

// prepareNode returns a node with permissions. Add its users, and then start it.
func prepareNode(t *testing.T) *nodes.TestCluster {
	return nodes.Prepare(t, nodes.Config{Program: testtools.Program(t), Count: 1, Permissions: true})
}

// addRecipeUser adds a principal with the permissions that a page gives it.
func addRecipeUser(t *testing.T, c *nodes.TestCluster, page, principal string) recipeUser {
	rights := regexp.MustCompile(`auth add ` + principal + ` (.*) >`).FindStringSubmatch(checkout.Read(t, page))[1]
	token, err := c.AddPrincipal(principal, strings.Fields(rights)...)
	if err != nil {
		t.Fatal(err)
	}
	return recipeUser{t, t.TempDir(), []string{
		"PATH=" + filepath.Dir(c.Program) + ":" + os.Getenv("PATH"), "FENCEPOST_ENDPOINTS=" + c.Endpoints(),
		"FENCEPOST_AUTH_TOKEN=" + token, "FENCEPOST_TTL=10m", "FENCEPOST_TIMEOUT=2m",
	}}
}

// want runs a script, checks its exit code and a part of its output, and returns the output.
func (u recipeUser) want(script string, code int, text string) string {
	u.t.Helper()
	cmd := exec.CommandContext(u.t.Context(), "sh", "-ec", script)
	cmd.Dir = u.dir
	cmd.Env = u.env
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != code || !strings.Contains(string(out), text) {
		u.t.Fatalf("%s: %v, want exit %d and %q:\n%s", script, err, code, text, out)
	}
	return string(out)
}

func TestRecipeLetsAStandbySeeItsLease(t *testing.T) {
	t.Parallel()
	newRecipeUser(t, "billing").want("fencepost lock billing --holder web2 -- fencepost leases billing", 0, "web2")
}

func TestAJobsAuthTokenCanStopIt(t *testing.T) {
	t.Parallel()
	c := prepareNode(t)
	u := addRecipeUser(t, c, "docs/operations/install.md", "payroll")
	c.StartAll()
	u.want(`T=$(fencepost acquire payroll --holder runaway -o token)
fencepost leases payroll | grep runaway
fencepost release payroll --token "$T"
fencepost history payroll`, 0, "released")
}

func TestRecipeLetsATeamPauseAJob(t *testing.T) {
	t.Parallel()
	u := newRecipeUser(t, "shop")
	steps := testdocs.Blocks(t, recipesPage, "Pause a job", "sh")
	const start = "fencepost lock nightly --once-for monday --wait 0s -- echo ran 2>/dev/null || echo $?\n"
	u.want(strings.ReplaceAll(steps[0].Text+start+steps[1].Text+start, "nightly", "shop/report"), 0, "75\nreleased\nran\n")
	u.want("fencepost jobs", 0, "shop/report  succeeded")
}

func TestRecipeChecksAJobByName(t *testing.T) {
	t.Parallel()
	testtools.Need(t, "jq")
	u := newRecipeUser(t, "nightly")
	u.want(testdocs.Blocks(t, monitoringPage, "A job has not succeeded", "sh")[1].Text, 0, "fine")
	u.want("fencepost lock nightly --once-for monday --once-name mail --at-most-once -- true; ./check-job nightly 26 mail", 0, "")
	u.want("fencepost lock nightly --once-for monday --once-name pay -- false || ./check-job nightly 26 pay", 2, "no success")
	u.want("./check-job nightly 26 mai", 2, "no success")
	u.want("./check-job nightly 0", 2, "no success")
	u.want("./check-job other 26", 3, "forbidden")
	u.want("./check-job nightly 26h", 3, "jq")
}
