package fence

import (
	"strings"
	"testing"

	"fencepost/scripts/testkit/testdocs"
)

func TestLoginRecipeStopsARunawayJob(t *testing.T) {
	eachVersion(t, func(t *testing.T, bin string) {
		d := startWithRoles(t, bin).create(t).protect()
		token := d.start("--fence-login --once-for tonight", "echo $FENCEPOST_TOKEN; exec sleep 600").Lines(1)[0]
		job := d.open("jobs", withToken(token))
		recipe := testdocs.Blocks(t, "docs/guide/recipes.md", "Stop a runaway job", "console")[0].Text
		release, fence, _ := strings.Cut(strings.NewReplacer("$ ", "", "payroll", "@@", "1234", token).Replace(recipe), "\n")

		d.run(release)
		job.do("INSERT INTO orders VALUES (1)") // as the recipe warns
		d.run(fence)
		job.wantEnded()
		d.refuses("jobs", withToken(token), "stale_token")
		d.contains(d.run("fencepost jobs"), "failed")
	})
}
