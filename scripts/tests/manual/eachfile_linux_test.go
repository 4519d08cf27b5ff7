package manual

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/testdocs"
	"fencepost/scripts/testkit/testtools"
)

func TestRecipeAlarmsOnlyForAFailedImport(t *testing.T) {
	t.Parallel()
	testtools.Need(t, "promtool")
	c := prepareNode(t)
	importer := addRecipeUser(t, c, recipesPage, "importer")
	team := addRecipeUser(t, c, recipesPage, "shop")
	c.StartAll()
	admin := team
	admin.env = slices.Concat(team.env, []string{"FENCEPOST_AUTH_TOKEN=" + c.Token})
	_, advice, _ := strings.Cut(checkout.Read(t, recipesPage), "### Keep the imports out of the alarm")

	recipe := testdocs.Blocks(t, recipesPage, "One job for each file", "sh")[0].Text
	importer.want(recipe+"import_once february.csv", 0, "importing january.csv\nimporting february.csv\n")
	importer.want(strings.NewReplacer("echo", "false", "january", "march").Replace(recipe), 1, "failed")
	importsOnly := admin.want("fencepost jobs -o prometheus", 0, "")
	team.want("fencepost lock shop/nightly --once-for monday -- true", 0, "")
	all := admin.want("fencepost jobs -o prometheus", 0, "")

	const metric = "fencepost_job_last_success_timestamp_seconds"
	matcher := regexp.MustCompile(`\{lease!~.*?\}`).FindString(advice)
	shipped := checkout.Read(t, "deploy/job-alerts.yaml")
	failed := firingFor("27h", "JobLastRunFailed", "import/march.csv")
	// The first two uses of the metric are the two lines of JobHasNotSucceeded.
	admin.testAlerts(strings.Replace(shipped, metric, metric+matcher, 2), all,
		failed, firingFor("27h", "JobHasNotSucceeded", "shop/nightly"), firingFor("27h", "JobIsLate"))
	admin.testAlerts(strings.Replace(shipped, metric, metric+matcher, 1), importsOnly,
		failed, firingFor("27h", "JobHasNotSucceeded"))

	old := time.Now().Add(-27 * time.Hour)
	importer.want(putRecord("import/old.csv", "import/old.csv/once", recordedRun("done", old, old)), 0, "")
	admin.want("fencepost jobs --max-age 26h", 1, "import/old.csv")
	admin.want(regexp.MustCompile(`fencepost jobs \S+ --max-age \w+`).FindString(advice), 0, "")
	team.want("fencepost jobs --max-age 26h", 0, "")
}
