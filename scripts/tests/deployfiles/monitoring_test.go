package deployfiles

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/testtools"
)

// Prometheus takes our configuration. Each alert fires for its cause, and none does while a cluster is well.
func TestAlerts(t *testing.T) {
	promtool(t, "check", "config", "../../../deploy/prometheus.yaml")
	for _, name := range []string{"alerts", "job-alerts"} {
		var rules struct {
			Groups []struct{ Rules []struct{ Alert string } }
		}
		if err := yaml.Unmarshal([]byte(checkout.Read(t, "deploy/"+name+".yaml")), &rules); err != nil {
			t.Fatal(err)
		}
		cases := checkout.Read(t, "deploy/"+name+"_test.yaml")
		for _, r := range rules.Groups[0].Rules {
			if !strings.Contains(cases, `alertname="`+r.Alert+`"`) && !strings.Contains(cases, "alertname: "+r.Alert+"\n") {
				t.Errorf("%s_test.yaml has no case for %s", name, r.Alert)
			}
		}
		if !testing.Short() { // it evaluates days of samples
			promtool(t, "test", "rules", "../../../deploy/"+name+"_test.yaml")
		}
	}
}

// Prometheus understands every expression of the dashboard.
func TestDashboardExpressions(t *testing.T) {
	var dashboard struct {
		Panels []struct {
			Targets []struct{ Expr string }
		}
	}
	if err := json.Unmarshal([]byte(checkout.Read(t, "deploy/grafana.json")), &dashboard); err != nil {
		t.Fatal(err)
	}
	type rule struct{ Record, Expr string }
	var rules []rule
	for _, p := range dashboard.Panels {
		for _, target := range p.Targets {
			rules = append(rules, rule{"expression", strings.NewReplacer("$job", "fencepost", "$__rate_interval", "1m").Replace(target.Expr)})
		}
	}
	text, err := yaml.Marshal(map[string]any{"groups": []any{map[string]any{"name": "dashboard", "rules": rules}}})
	if err != nil || len(rules) == 0 {
		t.Fatalf("%d expressions, %v", len(rules), err)
	}
	path := filepath.Join(t.TempDir(), "rules.yaml")
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	promtool(t, "check", "rules", path)
}

// promtool comes with Debian's package prometheus.
func promtool(t *testing.T, args ...string) {
	t.Helper()
	testtools.Need(t, "promtool")
	testtools.DependOn(t, "../../../deploy")
	if out, err := exec.Command("promtool", args...).CombinedOutput(); err != nil {
		t.Errorf("promtool %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}
