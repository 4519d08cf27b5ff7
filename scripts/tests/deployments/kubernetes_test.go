//go:build suite

package deployments

import (
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"fencepost/scripts/testkit/checkout"
)

// Kubernetes accepts the manifest without a warning, under its strictest Pod Security level. It
// leaves a voter pending rather than put two on one machine.
func TestKubernetes(t *testing.T) {
	t.Parallel()
	manifest, err := os.ReadFile("../../../deploy/kubernetes.yaml")
	if err != nil {
		t.Fatal(err)
	}
	k := startControlPlane(t)
	k.must("", "label", "namespace", "default", "pod-security.kubernetes.io/enforce=restricted", "pod-security.kubernetes.io/warn=restricted")
	k.must(volume("a")+volume("b")+volume("c")+machine("a")+machine("b"), "create", "-f", "-")
	k.must(string(manifest), "apply", "--validate=strict", "-f", "-")

	k.awaitPlaces(2, 1)
	k.must(machine("c"), "create", "-f", "-")
	k.awaitPlaces(3, 0)

	k.await("the disruption budget covers all pods and allows one to go", func() bool {
		return k.must("", "get", "pdb/fencepost", "-o", "jsonpath={.status.expectedPods} {.status.desiredHealthy}") == "3 2"
	})
	if got := k.must("", "get", "pod/fencepost-0", "-o", `jsonpath={.spec.hostname}.{.spec.subdomain} {.spec.volumes[?(@.name=="auth")].secret.defaultMode}`); got != fmt.Sprint("fencepost-0.fencepost-nodes ", 0o440) {
		t.Errorf("got the host name and the mode of the permissions file %q", got)
	}
	k.checkBackups()
	k.must(checkout.Read(t, "deploy/kubernetes-restore.yaml"), "apply", "--validate=strict", "-f", "-")
}

// checkBackups follows the heading of kubernetes-backup.yaml. The job's pod gets a machine and its
// volume, and is not taken for a node.
func (k *controlPlane) checkBackups() {
	manifest, err := os.ReadFile("../../../deploy/kubernetes-backup.yaml")
	if err != nil {
		k.t.Fatal(err)
	}
	k.write("auth.yaml", "old")
	k.must("", "create", "secret", "generic", "fencepost", "--from-file=auth.yaml")
	k.must(volume("d"), "create", "-f", "-")
	k.write("auth.yaml", "new")
	k.write("backup.token", "token")
	k.write("kubernetes-backup.yaml", string(manifest))
	for _, m := range regexp.MustCompile(`(?m)^#   (kubectl .*)`).FindAllStringSubmatch(string(manifest), -1) {
		out := ""
		for command := range strings.SplitSeq(strings.ReplaceAll(m[1], "deploy/", ""), "|") {
			out = k.must(out, strings.Fields(command)[1:]...)
		}
	}
	k.await("the backup's pod is placed", func() bool {
		return k.must("", "get", "pods", "-l", "job-name=first-backup", "-o", "jsonpath={.items[*].spec.nodeName}") != ""
	})
	k.must("", "get", "secret/"+k.must("", "get", "job/first-backup", "-o", "jsonpath={..secretName}"))
	if got := k.must("", "get", "secret/fencepost", "-o", `go-template={{index .data "auth.yaml" | base64decode}}`); got != "new" {
		k.t.Errorf("the nodes have the permissions %q", got)
	}
	if got := k.must("", "get", "pods", "-l", "app=fencepost", "-o", "name"); strings.Contains(got, "backup") {
		k.t.Errorf("the Services select %s", got)
	}
}

// awaitPlaces waits until so many pods are placed, and so many refused for want of a machine of their own.
func (k *controlPlane) awaitPlaces(placed, refused int) {
	k.t.Helper()
	k.await(fmt.Sprintf("%d pods are placed and %d refused", placed, refused), func() bool {
		var pods struct {
			Items []struct {
				Spec   struct{ NodeName string }
				Status struct{ Conditions []struct{ Message string } }
			}
		}
		if err := json.Unmarshal([]byte(k.must("", "get", "pods", "-o", "json")), &pods); err != nil {
			k.t.Fatal(err)
		}
		machines, pending := map[string]bool{}, 0
		for _, p := range pods.Items {
			switch name := p.Spec.NodeName; {
			case machines[name]:
				k.t.Fatalf("two voters are on machine %s", name)
			case name != "":
				machines[name] = true
			case strings.Contains(fmt.Sprint(p.Status.Conditions), "anti-affinity"):
				pending++
			}
		}
		return len(machines) == placed && pending == refused
	})
}

// gateway is the address of all machines. It exists only in the network of a runner.
const gateway = "10.99.0.1"

// machine has room for all the pods.
func machine(name string) string {
	return fmt.Sprintf(`---
apiVersion: v1
kind: Node
metadata: {name: %[1]s, labels: {kubernetes.io/hostname: %[1]s}}
status: {capacity: {cpu: "16", memory: 64Gi, pods: "100"}, addresses: [{type: InternalIP, address: %[2]s}]}
`, name, gateway)
}

// volume can be attached to any machine.
func volume(name string) string {
	return fmt.Sprintf(`---
apiVersion: v1
kind: PersistentVolume
metadata: {name: %[1]s}
spec: {capacity: {storage: 1Ti}, accessModes: [ReadWriteOnce], hostPath: {path: /unused/%[1]s}}
`, name)
}
