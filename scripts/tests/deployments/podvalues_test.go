//go:build suite

package deployments

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"testing"
)

// at returns what a path of keys leads to, or nil. Of a list, it takes the first element.
func at(value any, path ...string) any {
	for _, key := range path {
		if list, ok := value.([]any); ok {
			value = list[0]
		}
		fields, _ := value.(map[string]any)
		value = fields[key]
	}
	return value
}

// renderPods returns all pods and pod templates, by the names of their containers.
func renderPods(t *testing.T, flags ...string) map[string]any {
	pods := map[string]any{}
	for _, task := range []string{"--set=task.claim=a", "--set=task.claim=a,task.args={version}"} {
		out, err := render(t, append(flags, task, "--set=backup.enabled=true")...)
		must(t, err)
		for _, o := range decode[any](t, out) {
			for _, pod := range []any{o, at(o, "spec", "template"), at(o, "spec", "jobTemplate", "spec", "template")} {
				if name, ok := at(pod, "spec", "containers", "name").(string); ok {
					pods[name] = pod
				}
			}
		}
	}
	if got := slices.Sorted(maps.Keys(pods)); !slices.Equal(got, []string{"backup", "bind", "fencepost", "hook", "shell", "task"}) {
		t.Fatalf("got the containers %v", got)
	}
	return pods
}

func TestTheUsualValuesReachAllPods(t *testing.T) {
	pods := renderPods(t,
		"--set=podSecurityContext.runAsUser=null,podSecurityContext.fsGroup=1000680000,securityContext.readOnlyRootFilesystem=false",
		"--set=podLabels.team=a,podAnnotations.note=b: #c,priorityClassName=high,image.pullPolicy=Always")
	for name, pod := range pods {
		for want, path := range map[any][]string{
			nil:        {"spec", "securityContext", "runAsUser"},
			true:       {"spec", "securityContext", "runAsNonRoot"},
			1000680000: {"spec", "securityContext", "fsGroup"},
			false:      {"spec", "containers", "securityContext", "readOnlyRootFilesystem"},
			"a":        {"metadata", "labels", "team"},
			"b: #c":    {"metadata", "annotations", "note"},
			"high":     {"spec", "priorityClassName"},
			"Always":   {"spec", "containers", "imagePullPolicy"},
		} {
			if got := at(pod, path...); got != want {
				t.Errorf("%s, %v: got %v, want %v", name, path, got, want)
			}
		}
	}
}

func TestTheValuesForJobsLeaveTheNodesAlone(t *testing.T) {
	const shared = "--set=podLabels.mesh=in,podAnnotations.mesh=in"
	pods := renderPods(t, shared, "--set=jobs.podLabels.mesh=out,jobs.podAnnotations.mesh=out,jobs.resources.limits.cpu=50m")
	if want := renderPods(t, shared)["fencepost"]; !reflect.DeepEqual(pods["fencepost"], want) {
		t.Errorf("got the node %v, want %v", pods["fencepost"], want)
	}
	delete(pods, "fencepost")
	for name, pod := range pods {
		resources := at(pod, "spec", "containers", "resources")
		got := fmt.Sprintln(at(pod, "metadata", "labels", "mesh"), at(pod, "metadata", "annotations", "mesh"), at(resources, "requests", "cpu"), at(resources, "limits", "cpu"))
		if want := "out out 10m 50m\n"; got != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}

func TestJobsGetASmallCPULimitIfTheNodesHaveOne(t *testing.T) {
	// The request and the limit of a hook, and then of a backup.
	for values, want := range map[string]string{
		"replicas=3":                "[10m <nil> 100m <nil>]",
		"resources.limits.cpu=2":    "[10m 100m 100m 500m]",
		"resources.limits.cpu=0.25": "[10m 100m 100m 250m]",
		"resources.limits.cpu=50m":  "[10m 50m 10m 50m]",
		"resources.limits.cpu=2,jobs.resources.requests.cpu=1": "[1 1000m 1 1000m]",
		"resources.limits.cpu=2,jobs.resources.limits.cpu=3":   "[10m 3 10m 3]",
	} {
		pods := renderPods(t, "--set="+values)
		var got []any
		for _, name := range []string{"hook", "backup"} {
			resources := at(pods[name], "spec", "containers", "resources")
			got = append(got, at(resources, "requests", "cpu"), at(resources, "limits", "cpu"))
		}
		if fmt.Sprint(got) != want {
			t.Errorf("%s: got %v, want %s", values, got, want)
		}
	}
}
