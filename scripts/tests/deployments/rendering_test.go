//go:build suite

package deployments

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/testtools"
)

// offline runs a command in the repository, without access to any cluster.
func offline(t *testing.T, program string, args ...string) (string, error) {
	testtools.Need(t, "helm")
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir = checkout.Root(t)
	cmd.Env = []string{"HOME=" + t.TempDir(), "KUBECONFIG=" + os.DevNull, "PATH=" + os.Getenv("PATH")}
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%w: %s", err, &stderr)
	}
	return string(out), nil
}

func render(t *testing.T, flags ...string) (string, error) {
	return offline(t, "helm", append([]string{"template", "locks", "deploy/chart", "--set=image.repository=example"}, flags...)...)
}

// decode returns all documents of a YAML text.
func decode[T any](t *testing.T, text string) (documents []T) {
	decoder := yaml.NewDecoder(strings.NewReader(text))
	for {
		var document T
		err := decoder.Decode(&document)
		if errors.Is(err, io.EOF) {
			return documents
		}
		must(t, err)
		documents = append(documents, document)
	}
}

func TestManifestsAreRenderedFromTheChart(t *testing.T) {
	dir := t.TempDir()
	_, err := offline(t, "scripts/manifests.sh", dir)
	must(t, err)
	for _, name := range []string{"kubernetes.yaml", "kubernetes-backup.yaml", "kubernetes-restore.yaml"} {
		want, err := os.ReadFile(filepath.Join(dir, name))
		must(t, err)
		if !reflect.DeepEqual(decode[any](t, checkout.Read(t, "deploy/"+name)), decode[any](t, string(want))) {
			t.Errorf("deploy/%s is outdated: run 'make manifests'", name)
		}
	}
}

func TestRenderingMakesNoSecretAndIsRepeatable(t *testing.T) {
	const all = "--set=backup.enabled=true,serviceMonitor.enabled=true,alerts.enabled=true,networkPolicy.enabled=true"
	for _, mode := range []string{"--is-upgrade=false", "--is-upgrade"} {
		first, err := render(t, all, mode)
		must(t, err)
		second, err := render(t, all, mode)
		must(t, err)
		if first != second || strings.Contains(first, "kind: Secret") {
			t.Errorf("first:\n%s\nsecond:\n%s", first, second)
		}
	}
}

func TestACopyOfTheChartHasTheShippedAlerts(t *testing.T) {
	chart := filepath.Join(t.TempDir(), "chart")
	_, err := offline(t, "cp", "-r", "deploy/chart", chart)
	must(t, err)
	out, err := offline(t, "helm", "template", chart, "--set=image.repository=example,alerts.enabled=true", "--show-only=templates/monitoring.yaml")
	must(t, err)
	got := decode[struct{ Spec any }](t, out)[0].Spec
	if want := decode[any](t, checkout.Read(t, "deploy/alerts.yaml"))[0]; !reflect.DeepEqual(got, want) {
		t.Error("the chart's alerts differ from deploy/alerts.yaml: run 'make manifests'")
	}
}

func TestChartRefusesBadValues(t *testing.T) {
	for values, reason := range map[string]string{
		"replicas=0":                                "replicas",
		"podLabels.app=a":                           "selects its pods",
		"jobs.podLabels.app=a":                      "selects its pods",
		"image.pullPolicy=always":                   "pullPolicy",
		"enabled=false":                             "only for a sub-chart",
		"replicas=2":                                "replicas",
		"replicaCount=5":                            "replicaCount",
		"tls.enabled=null":                          "enabled",
		"image.repository=":                         "set image.repository",
		"image.tag=a b":                             "tag",
		"storage.size=10":                           "size",
		"extraArgs={--expect=1}":                    "the chart sets that flag",
		"tls.enabled=false,tls.existingSecret=a":    "would be ignored",
		"tls.issuerRef.name=a,tls.existingSecret=a": "only one",
	} {
		if _, err := render(t, "--set", values); err == nil || !strings.Contains(err.Error(), reason) {
			t.Errorf("%s: got %v, want an error with %q", values, err, reason)
		}
	}
}
