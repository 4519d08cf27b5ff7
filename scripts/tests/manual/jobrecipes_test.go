package manual

import (
	"regexp"
	"testing"
	"time"

	"fencepost/scripts/testkit/testdocs"
)

func TestJobRecipesGiveTimeToStopWithinTheLease(t *testing.T) {
	for _, name := range []string{"Cron", "A systemd timer", "A Kubernetes CronJob"} {
		recipe := testdocs.Blocks(t, "docs/guide/recipes.md", name, "")[0].Text
		setting := func(pattern, unit string) time.Duration {
			found := regexp.MustCompile(pattern + ` (\w+)`).FindStringSubmatch(recipe)
			if found == nil {
				t.Fatalf("%s has no %s", name, pattern)
			}
			d, err := time.ParseDuration(found[1] + unit)
			if err != nil {
				t.Fatal(err)
			}
			return d
		}
		ttl, grace := setting("--ttl,?", ""), setting("--kill-after,?", "")
		if grace < 10*time.Second || grace > ttl/5 {
			t.Errorf("%s gives its job %s, with a TTL of %s", name, grace, ttl)
		}
		if name == "A Kubernetes CronJob" && setting("terminationGracePeriodSeconds:", "s") < grace+10*time.Second {
			t.Error("the kubelet would kill lock before it has released the lease")
		}
	}
}

func TestCrontabsEscapePercentSigns(t *testing.T) {
	for _, page := range []string{"docs/guide/once.md", "docs/guide/recipes.md"} {
		table := testdocs.Blocks(t, page, "", "crontab")[0].Text
		if regexp.MustCompile(`[^\\]%`).MatchString(table) {
			t.Errorf("%s has the crontab %q", page, table)
		}
	}
}
