package manual

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/testdocs"
	"fencepost/scripts/testkit/testtools"
)

// putRecord is a command that gives a job a record of these runs.
func putRecord(lease, key string, runs ...string) string {
	return fmt.Sprintf(`fencepost lock %s -- fencepost kv put %s '{"runs":[%s]}' >/dev/null`+"\n", lease, key, strings.Join(runs, ","))
}

func recordedRun(state string, period, started time.Time) string {
	return fmt.Sprintf(`{"period":%q,"started":%q,"holder":"a","token":1,"state":%q}`, period.Format(time.RFC3339), started.Format(time.RFC3339), state)
}

func TestRecipeRerunsAJobAndKeepsItsNextRun(t *testing.T) {
	t.Parallel()
	testtools.Need(t, "jq")
	u := newRecipeUser(t, "shop")
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	day := time.Date(2026, 1, 5, 0, 0, 0, 0, berlin)
	evening := day.Add(22 * time.Hour)
	u.want(putRecord("shop/orders", "shop/orders/once/archive",
		recordedRun("done", day.AddDate(0, 0, -1), evening.AddDate(0, 0, -1)), recordedRun("trying", day, evening)), 0, "")
	command := func(block testdocs.Block) string {
		line := regexp.MustCompile(`(fencepost lock .* --) `).FindStringSubmatch(block.Text)[1]
		return line + " printenv FENCEPOST_PERIOD"
	}
	scheduled := command(testdocs.Blocks(t, recipesPage, "Run it again by hand", "crontab")[0])
	steps := testdocs.Blocks(t, recipesPage, "Run it again by hand", "console")
	askPeriod, shown, _ := strings.Cut(strings.TrimPrefix(steps[0].Text, "$ "), "\n")
	rerun := command(steps[1])

	period := day.Format(time.RFC3339) + "\n"
	u.want("fencepost jobs --max-age 26h", 1, "recipes.md#run-it-again-by-hand")
	u.want("fencepost lock shop/orders --once-name archive2 --once-for other -- true", 0, "")
	if out := u.want(askPeriod, 0, ""); out != period || shown != period {
		t.Errorf("the recipe prints %q and shows %q, want %q", out, shown, period)
	}
	u.want(rerun, 0, period)
	u.want("fencepost jobs --max-age 26h", 0, "")
	if out := u.want(scheduled, 0, "T00:00:00+0"); strings.Contains(out, "already") {
		t.Errorf("the next run is skipped: %s", out)
	}

	// While the failed period lasts. It is a year, so that it doesn't end during the test.
	yearly := strings.NewReplacer("24h", "8760h", "archive", "yearly").Replace(scheduled)
	u.want(strings.Replace(yearly, "printenv", "false", 1), 1, "failed")
	if out := u.want(yearly, 0, ""); strings.Contains(out, "already") {
		t.Errorf("the rerun is skipped: %s", out)
	}
	u.want(yearly, 0, "already ran")
}

func TestRecipeChecksJobsOnTheirOwnSchedules(t *testing.T) {
	t.Parallel()
	u := newRecipeUser(t, "shop")
	table := testdocs.Blocks(t, recipesPage, "Working days only", "crontab")[0].Text
	for group, hours := range map[string]struct{ onTime, missed time.Duration }{
		"nightly": {24, 27}, "weekly": {7 * 24, 7*24 + 3}, "workdays": {6, 24 + 6},
	} {
		check := regexp.MustCompile(`fencepost jobs shop/` + group + `/ .*`).FindString(table)
		for code, age := range []time.Duration{hours.onTime, hours.missed} {
			started := time.Now().Add(-age * time.Hour)
			lease := "shop/" + group + "/job"
			u.want(putRecord(lease, lease+"/once", recordedRun("done", started, started))+check, code, "")
		}
	}
}

// workdayAlertTest is for promtool, whose clock begins on a Thursday. The job succeeds at three on
// Thursday, Friday and Monday, and misses Tuesday. A nightly job stops after Thursday.
const workdayAlertTest = `
rule_files: [rules.yaml]
tests:
  - interval: 1m
    input_series:
      - {series: 'fencepost_job_last_success_timestamp_seconds{lease="shop/workdays/a"}', values: '10800x1619 97200x4319 356400x2000'}
      - {series: 'fencepost_job_late_timestamp_seconds{lease="shop/workdays/a"}', values: '172800x1619 259200x4319 518400x2000'}
      - {series: 'fencepost_job_late_timestamp_seconds{lease="shop/nightly/a"}', values: '172800x7900'}
    promql_expr_test: [%s]
    alert_rule_test:
      - {eval_time: 33h30m, alertname: WorkdayJobHasNotSucceeded}
      - {eval_time: 57h30m, alertname: WorkdayJobHasNotSucceeded}
      - {eval_time: 81h30m, alertname: WorkdayJobHasNotSucceeded}
      - {eval_time: 98h, alertname: WorkdayJobHasNotSucceeded}
      - {eval_time: 105h30m, alertname: WorkdayJobHasNotSucceeded}
      - eval_time: 129h30m
        alertname: WorkdayJobHasNotSucceeded
        exp_alerts: [{exp_labels: {lease: shop/workdays/a, severity: critical}, exp_annotations: {summary: shop/workdays/a has not succeeded today.}}]
`

func TestRecipeAlertsOnlyOnWorkingDays(t *testing.T) {
	t.Parallel()
	testtools.Need(t, "promtool")
	u := recipeUser{t: t, dir: t.TempDir()}
	const late = "fencepost_job_late_timestamp_seconds"
	selector := regexp.MustCompile(`\{lease!~.*?\}`).FindString(checkout.Read(t, recipesPage))
	shipped := strings.Replace(checkout.Read(t, "deploy/job-alerts.yaml"), late, late+selector, 1)
	added := strings.TrimPrefix(testdocs.Blocks(t, recipesPage, "Working days only", "yaml")[0].Text, "groups:\n")
	u.testRules(shipped+added, fmt.Sprintf(workdayAlertTest, firing("81h30m", "JobIsLate", "nightly/a")))
}
