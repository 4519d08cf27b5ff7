//go:build suite

package compat

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"fencepost/scripts/testkit/testtools"
)

// With a release's values, the chart renders that release's objects, with the same selectors, claims and
// users. The deployments suite upgrades a running release.
func TestChartKeepsTheReleasedObjects(t *testing.T) {
	testtools.Need(t, "helm")
	forEach(t, since(v040), func(t *testing.T, v *version) {
		released := filepath.Join(v.source, "deploy/chart")
		chart := filepath.Join(current.source, "deploy/chart")
		oldDefaults := filepath.Join(released, "values.yaml")
		// --reuse-values replaces the chart's defaults with the release's.
		reusing := t.TempDir()
		must(t, os.CopyFS(reusing, os.DirFS(chart)))
		mustPass(t, command(t.Context(), reusing, "cp", oldDefaults, "."))

		valueSets := []string{
			"--set=replicas=3",
			"--set=replicas=1,tls.enabled=false,check.enabled=false,task.claim=a,resources.limits=null",
			"--set=replicas=5,tls.existingSecret=a,auth.existingSecret=b,storage.size=1Ti,storage.className=c,extraArgs={--max-leases=9}",
			"--set=backup.enabled=true,serviceMonitor.enabled=true,alerts.enabled=true,networkPolicy.enabled=true,tls.requireClientCertificates=true",
			"--set=tls.issuerRef.name=a,image.tag=b,image.pullSecrets={c},nodeSelector.d=e,tolerations[0].key=f,task.claim=g,task.args={version}",
		}
		if v.has(v050) {
			valueSets = append(valueSets,
				"--set=podSecurityContext.runAsUser=7,podSecurityContext.fsGroup=null,securityContext.readOnlyRootFilesystem=false,image.pullPolicy=Never",
				"--set=backup.enabled=true,priorityClassName=a,podLabels.b=c,podAnnotations.d=e,jobs.podLabels.f=g,jobs.podAnnotations.h=i,jobs.resources.limits.cpu=1")
		}
		for _, values := range valueSets {
			want := renderChart(t, released, values)
			for way, got := range map[string]map[string]chartObject{
				"old values":     renderChart(t, chart, "--values", oldDefaults, values),
				"--reuse-values": renderChart(t, reusing, values),
				"new labels":     renderChart(t, chart, values, "--set=podLabels.a=b,podAnnotations.c=d"),
			} {
				for name := range want {
					if !reflect.DeepEqual(got[name], want[name]) {
						t.Errorf("%s, %s: got %+v, want %+v", way, values, got[name], want[name])
					}
				}
			}
		}
	})
}

// A chartObject has the fields that Kubernetes can't change, or that clients and stored data depend on.
type chartObject struct {
	Kind     string
	Metadata struct{ Name string }
	Spec     struct {
		Selector, Ports, Resources any
		ClusterIP                  any `yaml:"clusterIP"`
		ServiceName                any `yaml:"serviceName"`
		PodManagementPolicy        any `yaml:"podManagementPolicy"`
		VolumeClaimTemplates       any `yaml:"volumeClaimTemplates"`
		AccessModes                any `yaml:"accessModes"`
		StorageClassName           any `yaml:"storageClassName"`
		SecretName                 any `yaml:"secretName"`
		Template                   struct {
			Spec struct {
				Volumes         any
				SecurityContext any `yaml:"securityContext"`
			}
		}
	}
}

// podHash ends the name of a Job that is replaced when its pod changes, such as with a new image.
var podHash = regexp.MustCompile(`-[0-9a-f]{8}$`)

// renderChart returns the objects by kind and name.
func renderChart(t *testing.T, chart string, flags ...string) map[string]chartObject {
	cmd := command(t.Context(), chart, "helm", append([]string{"template", "locks", ".", "--set=image.repository=example"}, flags...)...)
	cmd.Env = []string{"HOME=" + t.TempDir(), "KUBECONFIG=" + os.DevNull}
	decoder := yaml.NewDecoder(strings.NewReader(mustOutput(t, cmd)))
	objects := map[string]chartObject{}
	for {
		var o chartObject
		err := decoder.Decode(&o)
		if errors.Is(err, io.EOF) {
			break
		}
		must(t, err)
		if o.Kind == "Job" {
			o.Metadata.Name = podHash.ReplaceAllString(o.Metadata.Name, "")
		}
		objects[o.Kind+"/"+o.Metadata.Name] = o
	}
	if objects["StatefulSet/locks-fencepost"].Spec.VolumeClaimTemplates == nil {
		t.Fatalf("%s renders no StatefulSet with claims: %v", chart, objects)
	}
	return objects
}
