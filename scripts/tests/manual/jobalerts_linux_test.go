package manual

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/testdocs"
	"fencepost/scripts/testkit/testtools"
)

// testRules runs promtool on a test of the file rules.yaml.
func (u recipeUser) testRules(rules, test string) {
	u.t.Helper()
	for name, text := range map[string]string{"rules.yaml": rules, "test.yaml": test} {
		if err := os.WriteFile(filepath.Join(u.dir, name), []byte(text), 0o600); err != nil {
			u.t.Fatal(err)
		}
	}
	u.want("promtool test rules test.yaml", 0, "SUCCESS")
}

// testAlerts has promtool make these checks, while the metrics stay as they are.
func (u recipeUser) testAlerts(rules, metrics string, checks ...string) {
	u.t.Helper()
	u.testRules(rules, fmt.Sprintf(
		"{rule_files: [rules.yaml], evaluation_interval: 5m, tests: [{interval: 5m, input_series: [%s], promql_expr_test: [%s]}]}",
		inputSeries(u.t, metrics), strings.Join(checks, ", ")))
}

// inputSeries turns metrics into promtool's input for 28 hours. Its clock begins at 0, so the times are moved there.
func inputSeries(t *testing.T, metrics string) string {
	now := float64(time.Now().Unix())
	var input []string
	for line := range strings.Lines(metrics) {
		if strings.HasPrefix(line, "#") {
			continue
		}
		series, text, _ := strings.Cut(strings.TrimSpace(line), " ")
		value, err := strconv.ParseFloat(text, 64)
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(series, "_timestamp_") {
			value -= now
		}
		input = append(input, fmt.Sprintf("{series: '%s', values: '%.0f+0x336'}", series, value))
	}
	return strings.Join(input, ", ")
}

// firing is a check for promtool that an alert fires for exactly these leases under shop/.
func firing(at, alert string, jobs ...string) string {
	var leases []string
	for _, job := range jobs {
		leases = append(leases, "shop/"+job)
	}
	return firingFor(at, alert, leases...)
}

// firingFor is firing for leases with their whole names.
func firingFor(at, alert string, leases ...string) string {
	var samples []string
	for _, lease := range leases {
		samples = append(samples, fmt.Sprintf(`{labels: '{lease="%s"}', value: 1}`, lease))
	}
	return fmt.Sprintf(`{eval_time: %s, expr: 'count by (lease) (ALERTS{alertname="%s", alertstate="firing"})', exp_samples: [%s]}`,
		at, alert, strings.Join(samples, ", "))
}

func TestJobAlertsJudgeRealRuns(t *testing.T) {
	t.Parallel()
	testtools.Need(t, "promtool")
	u := newRecipeUser(t, "shop")
	u.want(`
fencepost lock shop/good --once-for monday --once-name a -- true
fencepost lock shop/hourly --once-per 1h -- true
fencepost lock shop/retried --once-for monday -- false || fencepost lock shop/retried --once-for monday -- true
fencepost lock shop/single --once-for monday --at-most-once -- true
fencepost lock shop/rerun --once-for monday -- true`, 0, "")
	u.want("fencepost lock shop/rerun --once-per 24h -- false", 1, "")
	u.want("fencepost lock shop/single-exit --once-for monday --at-most-once -- false", 1, "")
	u.want(`fencepost lock shop/single-signal --once-for monday --at-most-once -- sh -c 'kill -9 $$' || fencepost jobs`, 0, "signal 9")
	u.want("fencepost lock shop/missing --once-for monday -- ./missing || fencepost jobs", 0, "can't start")
	u.want(`fencepost lock shop/interrupted --once-for monday -- sh -c 'trap "exit 0" TERM; kill $PPID; for i in $(seq 600); do sleep 0.1; done' || true
fencepost jobs`, 0, "interrupted (")
	u.want("fencepost lock shop/lost --once-for monday -- fencepost release shop/lost || true; fencepost jobs", 0, "no end recorded")
	withoutPeriod := fmt.Sprintf(`{"started":%q,"holder":"a","token":1,"state":"done"}`, time.Now().Format(time.RFC3339))
	u.want(putRecord("shop/damaged", "shop/damaged/once", withoutPeriod)+"fencepost jobs", 0, "damaged record")

	export := testdocs.Blocks(t, monitoringPage, "A job has not succeeded", "sh")[0].Text
	u.want("fencepost lock shop/running --once-for monday -- sh -c '"+export+"'; promtool check metrics < jobs.prom", 0, "")
	neverSucceeded := []string{"missing", "interrupted", "lost", "running"}
	checks := []string{
		firing("10m", "JobLastRunFailed", "rerun", "single-exit", "single-signal", "missing", "interrupted", "lost", "damaged"),
		firing("10m", "JobIsLate"),
		firing("3h", "JobIsLate", "hourly"),
		firing("25h", "JobHasNotSucceeded", neverSucceeded...),
		firing("27h", "JobHasNotSucceeded", append(neverSucceeded, "good", "hourly", "retried", "single", "rerun", "single-exit", "single-signal", "damaged")...),
	}
	u.testAlerts(checkout.Read(t, "deploy/job-alerts.yaml"), u.want("cat jobs.prom", 0, ""), checks...)
}
