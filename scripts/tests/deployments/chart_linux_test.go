//go:build suite

package deployments

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/testca"
	"fencepost/scripts/testkit/testnet"
	"fencepost/scripts/testkit/testtools"
)

const (
	release030 = "98bb882d60084bee5ac8953b986692328e863ef6"

	showSecrets = "kubectl get secret fencepost fencepost-admin fencepost-backup fencepost-metrics -o jsonpath={..data}"
	showPods    = "kubectl get pod fencepost-0 fencepost-1 fencepost-2 -o jsonpath={.items[*].metadata.uid}"
	showCluster = "{ " + inPod + "cluster status || true; } | grep -oE '^cluster [0-9a-f]{32}'" // also while a node lags
	showValue   = inPod + "kv get report"
	// quickly shortens a check that is expected to fail.
	quickly = " --set check.timeoutSeconds=1"
	// asPasted makes a script continue after a failure, as a terminal does.
	asPasted = "set +e\n"
)

// A chartRelease is a release that has the chart.
type chartRelease struct{ version, commit string }

// chartReleases are the last two releases, the older first. 'make compat' renders the chart with the values of all.
var chartReleases = []chartRelease{
	{"0.12.0", "927cff0753a5583749fb8af640e5eb1542d45ef6"},
	{"0.13.0", "690405e94a09d6bc7a9d2641c84cde4527f92feb"},
}

// scenario names the upgrade from this release, and its namespace.
func (r chartRelease) scenario() string { return "released" + strings.ReplaceAll(r.version, ".", "") }

// dir has the release's source and program. Only the test's child process knows it.
func (r chartRelease) dir() string { return filepath.Join(os.Getenv("CHART_RELEASES"), r.version) }

// The scenarios mostly wait, so they share one control plane, and all run at once.
func TestChart(t *testing.T) {
	t.Parallel()
	scenarios := map[string]func(*operator){
		"routine": routineSteps, "disasters": disasters, "one": oneNode, "rendered": renderedOnly, "manifests": manifestsOverOldRelease,
		"pipeline": pipeline, "attempts": repeatedAttempts, "subchart": subchart, "killed": killedUpgrade, "quota": tightQuota, "patched": postRendered,
	}
	var upgrades []string
	for _, release := range chartReleases {
		scenarios[release.scenario()] = release.upgrade
		upgrades = append(upgrades, release.scenario())
	}
	newest := len(upgrades) - 1
	others := append([]string{"disasters", "one", "rendered", "manifests", "pipeline", "attempts", "subchart", "killed", "quota", "patched"}, upgrades[:newest]...)
	chosen := append([]string{"routine", upgrades[newest]}, testtools.Sample(others)...)
	if !testnet.IsChild() {
		testtools.Need(t, "helm", "openssl", "curl", "nsenter", "chroot", "git")
		old := t.TempDir()
		if slices.Contains(chosen, "manifests") {
			buildRelease(t, release030, old)
		}
		released := t.TempDir()
		for _, release := range chartReleases {
			if slices.Contains(chosen, release.scenario()) {
				buildRelease(t, release.commit, filepath.Join(released, release.version))
			}
		}
		testnet.RunAsChild(t, "OLD_RELEASE="+old, "CHART_RELEASES="+released)
		return
	}
	network := testnet.OfChild(t)
	k := startControlPlane(t)
	k.must(chartSurroundings(len(chosen)), "create", "-f", "-")
	program, version := testtools.Program(t), checkout.Version(t)
	images := map[string]string{
		"registry.example.com/fencepost:" + version: program, "registry.example.com/report:1": program, "fencepost:" + version: program,
		"fencepost:old": filepath.Join(os.Getenv("OLD_RELEASE"), "fencepost"),
	}
	for _, release := range chartReleases {
		images["registry.example.com/fencepost:"+release.version] = filepath.Join(release.dir(), "fencepost")
	}
	r := startRunner(k, network, images)
	var running sync.WaitGroup
	for _, name := range chosen {
		running.Go(func() {
			t.Run(name, func(t *testing.T) { scenarios[name](newOperator(t, r, name)) })
		})
	}
	running.Wait()
}

func buildRelease(t *testing.T, commit, dir string) {
	must(t, shell(`mkdir -p "$1"; cd "$1"; git -C "$2" archive "$3" | tar x; go build -buildvcs=false -o fencepost ./cmd/fencepost`, dir, checkout.Root(t), commit))
}

// chartSurroundings are machines, volumes that bind on first use, and the other projects' kinds, without their schemas.
func chartSurroundings(scenarios int) (objects string) {
	for i := range 5 {
		objects += machine(fmt.Sprint("machine", i))
	}
	objects += `---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: kubernetes.io/no-provisioner
volumeBindingMode: WaitForFirstConsumer
`
	for i := range 50 + 10*scenarios { // no volume is used twice
		objects += strings.Replace(volume(fmt.Sprint("volume", i)), "spec: {", "spec: {storageClassName: local, ", 1)
	}
	for kind, group := range map[string]string{
		"Issuer": "cert-manager.io", "Certificate": "cert-manager.io", "ServiceMonitor": "monitoring.coreos.com", "PrometheusRule": "monitoring.coreos.com",
	} {
		objects += fmt.Sprintf(`---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: %[1]ss.%[2]s}
spec:
  group: %[2]s
  scope: Namespaced
  names: {plural: %[1]ss, kind: %[3]s}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]
`, strings.ToLower(kind), group, kind)
	}
	return objects
}

// issueCertificates does cert-manager's part for the Certificates that the chart renders.
func (o *operator) issueCertificates(ca *testca.CA, days int) {
	ca.Write(o.dir)
	for _, c := range decode[struct {
		Spec struct {
			IsCA       bool     `yaml:"isCA"`
			SecretName string   `yaml:"secretName"`
			DNSNames   []string `yaml:"dnsNames"`
		}
	}](o.t, o.run("helm template fencepost deploy/chart -f values.yaml -s templates/certificates.yaml 2>/dev/null")) {
		if c.Spec.SecretName == "" || c.Spec.IsCA {
			continue
		}
		ca.Issue(o.dir, "tls", time.Now().Add(-time.Hour), time.Now().AddDate(0, 0, days), c.Spec.DNSNames...)
		o.run("kubectl create secret generic " + c.Spec.SecretName + " --from-file=tls.crt,tls.key,ca.crt --dry-run=client -o yaml | kubectl apply -f -")
	}
}

// With every option on, a holder keeps its lease through restarts, scaling, a lost volume, a renewal and an upgrade.
// Losing all volumes forms no new cluster.
func routineSteps(o *operator) {
	o.run(`printf '%s: {enabled: true}\n' serviceMonitor alerts networkPolicy >> values.yaml; echo 'tls: {requireClientCertificates: true}' >> values.yaml`)
	ca := testca.New(o.t)
	o.issueCertificates(ca, 90)
	o.follow("Install")
	o.follow("Connect a job", addHolder...)
	o.awaitPermissions()
	finish := o.hold(o.connectTLS())
	sameSecrets, sameCluster := o.unchanged(showSecrets), o.unchanged(showCluster)
	o.checkOnlyProbesAreOpen()

	for i := range 3 {
		address := fmt.Sprintf("kubectl get pod fencepost-%d -o jsonpath={.status.podIP}", i)
		before := o.run(address)
		o.run(fmt.Sprint("kubectl delete pod fencepost-", i))
		o.awaitVoters(3)
		if o.run(address) == before {
			o.t.Fatalf("pod %d has kept its address %s", i, before)
		}
	}

	samePods := o.unchanged(showPods)
	o.setReplicas(5)
	o.follow("Scale up")
	o.awaitVoters(5)
	o.setReplicas(3)
	o.checkScalingDownNeedsRemovals()
	o.awaitVoters(5)
	o.follow("Scale down")
	o.awaitVoters(3)
	o.issueCertificates(ca, 900)
	o.await(`openssl s_client -connect fencepost-0.fencepost-nodes.routine.svc:7001 </dev/null | openssl x509 -checkend 20000000`, "will not expire")
	samePods()

	o.follow("Replace a volume")
	o.await(`cat "$PODS"/fencepost-?.log`, "came back wiped")
	o.awaitVoters(3)

	o.run("sed -i 's/--disk-bound=1m/&, --max-leases=54321/' values.yaml")
	o.follow("Upgrade")
	o.await(inPod+"cluster status", "54321")
	o.awaitVoters(3)
	o.follow("Back up")
	finish()
	sameSecrets()
	sameCluster()

	o.run("kubectl delete pvc,pod -l app=fencepost")
	o.await(`cat "$PODS"/fencepost-?.log`, "forbids a new cluster")
}

// If the removals fail, the rest of the page's commands must not delete the members' pods or volumes.
func (o *operator) checkScalingDownNeedsRemovals() {
	sameVolumes := o.unchanged("kubectl get pvc -o jsonpath={..uid}{..deletionTimestamp}")
	failingRemovals := strings.NewReplacer(inPod, "false ", upgrade, upgrade+quickly)
	o.refused(asPasted+failingRemovals.Replace(o.blocks("Scale down", "console")[0]), "cluster remove fencepost-4")
	sameVolumes()
}

func (o *operator) checkOnlyProbesAreOpen() {
	const node = "://fencepost-0.fencepost-nodes.routine.svc"
	o.run(`echo "Authorization: Bearer $(kubectl get secret fencepost-metrics -o jsonpath={.data.token} | base64 -d)" > header`)
	curl := "curl -fsS -w 'status %{http_code}' --cacert ca.crt -H @header "
	for _, path := range []string{"/metrics", "/v1/cluster", "/"} {
		o.run(curl + "--cert tls.crt --key tls.key https" + node + ":7001" + path)
		o.refused(curl+"https"+node+":7001"+path, "status 000")
		o.refused(curl+"http"+node+":7201"+path, "status 404")
	}
}

func (o *operator) installWithOwnCertificate() {
	o.follow("Your own certificate", "NS=default", "NS="+o.namespace)
	o.follow("Install")
	o.follow("Connect a job", addHolder...)
	o.awaitPermissions()
}

// crashAndRepair makes all nodes crash because of a setting, and takes that setting back.
func (o *operator) crashAndRepair() {
	o.run(upgrade + " --set 'extraArgs={--misspelt}'")
	o.await(`cat "$PODS/fencepost-2.log"`, "--misspelt")
	o.run("kubectl delete pod fencepost-0 fencepost-1")
	o.await(`cat "$PODS/fencepost-0.log"`, "--misspelt")
	o.await(`cat "$PODS/fencepost-1.log"`, "--misspelt")
	o.refused(upgrade+quickly, "--no-hooks")
	o.follow("If the change is the repair")
	o.awaitVoters(3)
}

// Data and secrets outlast an uninstall and a repair. Backups are restored, and a lost majority is recovered.
func disasters(o *operator) {
	o.installWithOwnCertificate()
	o.put("saved")
	file := regexp.MustCompile(`/backups/(\S+\.backup)`).FindStringSubmatch(o.follow("Back up"))
	if file == nil {
		o.t.Fatal("the backup's log names no file")
	}
	sameSecrets, sameCluster := o.unchanged(showSecrets), o.unchanged(showCluster)
	o.run(stop)
	o.refused(install+" --set replicas=1", "is of a larger cluster")
	o.follow("Install")
	o.crashAndRepair()
	sameCluster()

	for _, restore := range o.blocks("Restore", "console")[:2] {
		o.put("changed")
		o.run(strings.ReplaceAll(restore, "NAME.backup", file[1]))
		o.await(showValue, "saved")
	}

	before := o.put("survives")
	o.await(`curl -sS --cacert ca.crt -u ":$(cat report.token)" 'https://fencepost-2.fencepost-nodes.disasters.svc:7001/v1/kv/report?consistency=stale'`, "survives")
	o.refused("task data-fencepost-2 recover,--data-dir=/volume,--yes", "in use")
	o.run("kubectl delete pvc/data-fencepost-0 pvc/data-fencepost-1 pod/fencepost-0 pod/fencepost-1")
	o.await("kubectl exec fencepost-2 -- /fencepost cluster status", "NO QUORUM")
	o.await(inPod+"cluster status", "STARTING")
	o.run("curl -fsS http://fencepost-0.fencepost-nodes.disasters.svc:7201/livez")
	o.refused("curl -fsS http://fencepost-0.fencepost-nodes.disasters.svc:7201/readyz", "503")
	o.follow("Recover a lost majority")
	o.awaitVoters(3)
	o.await(showValue, "survives")
	o.run(inPod + "unblock --all --yes")
	if after := o.put("recovered"); after <= before {
		o.t.Errorf("got token %d after %d", after, before)
	}
	sameSecrets()
}

// One node forms no new cluster when it loses its volume, and grows to three and back.
func oneNode(o *operator) {
	o.setReplicas(1)
	o.installWithOwnCertificate()
	before := o.put("saved")
	o.run(o.blocks("Back up", "console")[1])
	o.run("kubectl delete pvc/data-fencepost-0 pod/fencepost-0")
	o.await(`cat "$PODS/fencepost-0.log"`, "forbids a new cluster")
	o.follow("All volumes are lost")
	o.await(showValue, "saved")

	// The same steps help if the volume is only damaged, and if the Secrets are lost.
	o.run(inPod + "snapshot save /data/node.json; kubectl delete pod fencepost-0")
	o.await(`cat "$PODS/fencepost-0.log"`, "damaged node.json")
	o.run("kubectl delete -f secrets.yaml; kubectl delete configmap fencepost-formed; kubectl create -f secrets.yaml")
	o.follow("All volumes are lost", install, install+quickly) // for the rollback below
	o.await(showValue, "saved")
	if after := o.put("restored"); after <= before {
		o.t.Errorf("got token %d after %d", after, before)
	}

	finish := o.hold(o.connectTLS())
	samePod := o.unchanged("kubectl get pod fencepost-0 -o jsonpath={.metadata.uid}")
	o.setReplicas(3)
	o.follow("Scale up")
	o.awaitVoters(3)
	o.refused("helm rollback fencepost 1", "cluster remove fencepost-2")
	o.follow("If a change is refused")
	o.setReplicas(1)
	o.follow("Scale down", "fencepost-4", "fencepost-2", "fencepost-3", "fencepost-1", "kubectl delete pvc", "true")
	o.run("kubectl wait --for=delete --timeout=5m pod/fencepost-1 pod/fencepost-2")

	o.setReplicas(3)
	o.run(upgrade)
	for _, pod := range []string{"fencepost-1", "fencepost-2"} {
		o.await("kubectl exec "+pod+" -- /fencepost cluster status", "REMOVED")
	}
	o.awaitVoters(1)
	o.follow("Replace a volume")
	o.awaitVoters(2)
	o.follow("Replace a volume", "fencepost-1", "fencepost-2")
	o.awaitVoters(3)

	o.run(upgrade + " --set 'extraArgs={--misspelt}'")
	o.await(`cat "$PODS/fencepost-2.log"`, "--misspelt")
	o.run("helm rollback fencepost")
	o.awaitVoters(3)
	finish()
	samePod()
}

// The chart works without a release, and its check refuses settings that would split the cluster.
func renderedOnly(o *operator) {
	steps := o.blocks("Without Helm", "console")
	secrets := steps[0]
	formed := steps[1]
	apply := steps[2]
	o.follow("Your own certificate", "NS=default", "NS="+o.namespace)
	o.run(secrets + apply)
	o.awaitVoters(3)
	samePods := o.unchanged(showPods)
	o.run(formed + strings.ReplaceAll(apply, "values.yaml", "values.yaml --set check.stableSeconds=20"))

	o.run("fencepost auth add other --auth-file other.yaml; kubectl create secret generic other --from-file=auth.yaml=other.yaml")
	for values, reason := range map[string]string{
		"auth.existingSecret=other":                   "401",
		"tls.enabled=false,tls.existingSecret=":       "can't switch its TLS",
		"tls.existingSecret=":                         "could not start with this TLS Secret",
		"tls.existingSecret=,tls.issuerRef.name=else": "could not start with this TLS Secret",
	} {
		o.run("helm template fencepost deploy/chart -f values.yaml -s templates/check.yaml --set " + values + quickly + ` | kubectl replace --force -f -
kubectl wait --for=condition=Failed --timeout=5m job/fencepost-check`)
		o.await("kubectl logs job/fencepost-check", reason)
	}
	samePods()

	o.run("kubectl scale statefulset/fencepost --replicas=2")
	o.await(inPod+"cluster status", "remove it: fencepost cluster remove fencepost-2")
	o.run("kubectl delete statefulset/fencepost")
}

// The generated manifests replace those of 0.3.0, after all nodes have stopped. Then Helm takes the cluster over.
func manifestsOverOldRelease(o *operator) {
	o.run(`fencepost auth add ops --admin --read '' > ops.token
fencepost auth add backup --backup > backup.token
fencepost auth add report --acquire report --write report > report.token
kubectl create secret generic fencepost --from-file=auth.yaml
kubectl create secret generic fencepost-backup --from-file=token=backup.token
for file in '` + os.Getenv("OLD_RELEASE") + `'/deploy/kubernetes{,-backup}.yaml; do
  sed 's/image: .*/image: fencepost:old/' "$file" | kubectl apply -f -
done
kubectl rollout status statefulset/fencepost`)
	status := inPod + `cluster status --auth-token "$(cat ops.token)"`
	o.await(status, "0.3.0")
	o.run("kubectl scale statefulset/fencepost --replicas=0; kubectl wait --for=delete pod/fencepost-{0,1,2} --timeout=5m")
	o.run("kubectl apply --warnings-as-errors -f deploy/kubernetes.yaml -f deploy/kubernetes-backup.yaml; kubectl rollout status statefulset/fencepost")
	o.await(status+" | grep -cF "+checkout.Version(o.t), "3\n")
	finish := o.hold(o.connect("http"))
	o.run(o.blocks("Back up", "console")[0])
	finish()

	o.run(`kubectl delete -f deploy/kubernetes.yaml
kubectl delete cronjob fencepost-backup
kubectl create secret generic fencepost-admin --from-file=token=ops.token`)
	o.follow("Your own certificate", "NS=default", "NS="+o.namespace)
	o.follow("Install", install, install+" --take-ownership")
	o.await(showValue, "held")
}
