//go:build suite

package deployments

import (
	"regexp"
	"strings"

	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/testca"
	"fencepost/scripts/testkit/testdocs"
)

const (
	waiting = " --wait --timeout=9m"
	// inVain is for a wait that can't succeed.
	inVain     = " --wait --timeout=10s"
	showRecord = "kubectl get configmap fencepost-formed"
	// Helm 3 and Helm 4 both say this of a timeout.
	timedOut = "deadline"
)

// A pipeline installs with --wait and a foreign user id. An atomic upgrade that is refused blocks no later one.
func pipeline(o *operator) {
	o.run("echo 'podSecurityContext: {runAsUser: 1000680000, runAsGroup: null, fsGroup: 1000680000}' >> values.yaml")
	o.issueCertificates(testca.New(o.t), 90)
	o.run(install + waiting + " --wait-for-jobs")
	o.run(showRecord)
	o.run(`volume=$(kubectl get pvc fencepost-backups -o jsonpath={.spec.volumeName}); test "$(ls -A "$PODS/../$volume")" = lost+found`)
	o.follow("Connect a job", addHolder...)
	o.awaitPermissions()
	o.runTheManualsJobs()

	finish := o.hold(o.connectTLS())
	o.run("kubectl exec fencepost-1 -- /fencepost snapshot save /data/node.json; kubectl delete pod fencepost-1")
	o.await(`cat "$PODS/fencepost-1.log"`, "damaged node.json")
	samePods := o.unchanged(showPods)
	const change = " --set podAnnotations.changed=once"
	// The rollback waits for the missing member until the timeout.
	o.refused(upgrade+change+quickly+" --atomic --timeout=90s", "a member is down")
	o.await("helm history fencepost -o yaml | awk '/^  status:/ {print $2}' | xargs", "deployed failed failed")
	o.refused(upgrade+quickly, "a member is down")
	o.refused("helm rollback fencepost 2", "a member is down")
	o.follow("If a change is refused")
	samePods()

	o.follow("Replace a volume")
	o.awaitVoters(3)
	o.run(upgrade + change + waiting + " --atomic")
	o.await("kubectl get pod -l app=fencepost -o jsonpath={..annotations.changed}", "once once once")
	finish()
}

func (o *operator) runTheManualsJobs() {
	cronJob := testdocs.Blocks(o.t, "docs/guide/recipes.md", "A Kubernetes CronJob", "yaml")[0].Text
	jobs := o.blocks("Connect a job", "yaml")[0] + "---\n" + cronJob
	o.write("jobs.yaml", strings.ReplaceAll(jobs, "--, /report", "--, /fencepost, version"))
	o.run(`kubectl create --warnings-as-errors -f jobs.yaml
kubectl create job tonight --from=cronjob/report
kubectl wait --for=condition=Complete --timeout=5m job/report job/tonight`)
	o.await(inPod+"kv get report/once", "tonight")
}

// What a failed install leaves behind doesn't spoil the next attempt, and only a cluster that has formed is recorded.
func repeatedAttempts(o *operator) {
	o.follow("Your own certificate", "NS=default", "NS="+o.namespace)
	const typo = " --set storage.className=lokal,backup.storage.className=lokal"
	o.refused(install+typo+inVain, timedOut)
	o.await("kubectl get pvc -o name", "data-fencepost-2")
	o.refused(upgrade+typo+" --set check.enabled=false --timeout=10s", "post-upgrade")
	o.refused(showRecord, "not found")
	o.refused(upgrade, "statefulset/fencepost pvc/data-fencepost-0")
	o.run(stop)
	const claims = "pvc/data-fencepost-0 pvc/data-fencepost-1 pvc/data-fencepost-2"
	o.refused(install+" --set storage.className=local", claims+" pvc/fencepost-backups'")
	o.refused(install+typo+",storage.size=1Gi", claims+"'")
	o.run(install + typo + ",storage.size=10240Mi --dry-run=server")
	o.followAdvice(install)

	// The claims of pods that found no machine are no larger cluster.
	o.refused(install+inVain+" --set nodeSelector.no=machine,backup.enabled=false", timedOut)
	o.await("kubectl get pvc -o name", "data-fencepost-2")
	o.run(stop)
	o.setReplicas(1)

	const noBackupVolume = " --set backup.storage.className=lokal,check.enabled=false"
	o.refused(install+noBackupVolume+inVain, timedOut)
	o.run("kubectl rollout status statefulset/fencepost")
	o.refused(showRecord, "not found")
	o.refused(upgrade+noBackupVolume+inVain, timedOut)
	o.run(showRecord)
	o.run("kubectl delete pvc/data-fencepost-0 pod/fencepost-0")
	o.await(`cat "$PODS/fencepost-0.log"`, "forbids a new cluster")
	o.run(stop)
}

// followAdvice runs the command that a refusal names.
func (o *operator) followAdvice(script string) {
	out, err := o.try(script)
	advice := regexp.MustCompile(`Run '(kubectl [^']+)'`).FindStringSubmatch(out)
	if err == nil || advice == nil {
		o.t.Fatalf("%s: got %v, want a refusal with a command:\n%s", script, err, out)
	}
	o.run(advice[1])
}

// An upgrade adds the chart to a release, and gets the Secrets and the refusals of an install.
func subchart(o *operator) {
	o.follow("Your own certificate", "NS=default", "NS="+o.namespace)
	o.run("mkdir -p shop/charts; cp -r deploy/chart shop/charts/fencepost; { echo fencepost:; sed 's/^/  /' values.yaml; } > shop/values.yaml")
	o.write("shop/Chart.yaml", `{apiVersion: v2, name: shop, version: 1.0.0, dependencies: [{name: fencepost, version: ">0.0.0-0", condition: fencepost.enabled}]}`)
	const (
		enable  = "helm upgrade fencepost ./shop --set fencepost.enabled=true" + waiting
		disable = "helm upgrade --install fencepost ./shop --set fencepost.enabled=false; kubectl delete pod -l app=fencepost"
	)
	o.run(disable)
	o.run(enable)
	o.run(showRecord)
	sameSecrets := o.unchanged(showSecrets)
	sameCluster := o.unchanged(showCluster)
	o.run(o.blocks("Back up", "console")[1])

	o.run(disable)
	o.refused(enable+" --set fencepost.replicas=1", "is of a larger cluster")
	o.run("kubectl delete -f secrets.yaml")
	o.refused(enable, "the cluster has data")
	o.run("kubectl delete configmap fencepost-formed")
	o.refused(enable, "the cluster has data")
	o.run("kubectl create -f secrets.yaml")
	o.run(enable)
	sameSecrets()
	sameCluster()

	o.run(disable + "; kubectl delete pvc -l app=fencepost")
	o.refused(enable, "its volumes are gone")
}

// An installation of the released chart upgrades under a holder, with its file of values and with --reuse-values.
func (r chartRelease) upgrade(o *operator) {
	o.issueCertificates(testca.New(o.t), 90)
	o.follow("Install", "deploy/chart", r.dir()+"/deploy/chart")
	o.follow("Connect a job", addHolder...)
	o.awaitPermissions()
	o.await(inPod+"cluster status", r.version)
	finish := o.hold(o.connectTLS())
	sameSecrets := o.unchanged(showSecrets)
	sameCluster := o.unchanged(showCluster)
	sameContexts := o.unchanged("kubectl get statefulset/fencepost -o jsonpath={.spec.template.spec.securityContext}{.spec.template.spec.containers[0].securityContext}")

	// The hooks work with a pinned image, and the chart alone restarts no node.
	samePods := o.unchanged(showPods)
	o.run(upgrade + " --set image.tag=" + r.version + "-dev" + waiting)
	o.run("helm rollback fencepost 1")
	samePods()

	o.run("helm upgrade fencepost deploy/chart --reuse-values" + waiting)
	o.await(inPod+"cluster status | grep -cF "+checkout.Version(o.t), "3\n")
	sameContexts()
	o.run(upgrade + waiting)
	finish()
	sameContexts()
	sameSecrets()
	sameCluster()
}
