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
	o.checkAtomicRollback()

	finish := o.hold(o.connectTLS())
	o.damageAMember()
	samePods := o.unchanged(showPods)
	const change = " --set podAnnotations.changed=once"
	// The rollback waits for the missing member until the timeout.
	o.refused(upgrade+change+quickly+" --atomic --timeout=90s", "a member is down")
	o.await("helm history fencepost -o yaml | awk '/^  status:/ {print $2}' | xargs", "superseded failed deployed failed failed")
	o.refused(upgrade+quickly, "a member is down")
	o.refused("helm rollback fencepost 4", "a member is down")
	o.follow("If a change is refused")
	samePods()

	o.follow("Replace a volume")
	o.awaitVoters(3)
	o.run(upgrade + change + waiting + " --atomic")
	o.await("kubectl get pod -l app=fencepost -o jsonpath={..annotations.changed}", "once once once")
	finish()
}

func (o *operator) damageAMember() {
	// The node writes the file again when it learns of the others, which would undo the damage.
	const identity = `"$PODS/../$(kubectl get pod fencepost-1 -o jsonpath={.metadata.uid})/data/node.json"`
	o.await(`grep -q //fencepost-0 `+identity+` && grep //fencepost-2 `+identity, `"https://fencepost-2`)
	o.run("kubectl exec fencepost-1 -- /fencepost snapshot save /data/node.json; kubectl delete pod fencepost-1")
	o.await(`cat "$PODS/fencepost-1.log"`, "damaged node.json")
}

// Wherever Helm has stopped, the next change is checked.
func killedUpgrade(o *operator) {
	o.issueCertificates(testca.New(o.t), 90)
	o.follow("Install")
	o.damageAMember()
	samePods := o.unchanged(showPods)
	const change = " --set resources.requests.cpu=400m" + quickly

	// Helm applies all objects, and then waits for the missing member.
	o.run(upgrade + waiting + ` --no-hooks --set backup.schedule=@daily &
kubectl wait --timeout=5m --for=jsonpath={.spec.schedule}=@daily cronjob/fencepost-backup
kill -9 $!
kubectl delete secret -l owner=helm,status=pending-upgrade | grep fencepost.v2`)
	o.refused(upgrade+change, "a member is down")
	o.refused(upgrade+quickly, "a member is down")

	// Helm applies all but the StatefulSet, so this revision has never run.
	o.refused(upgrade+change+" --no-hooks --set storage.size=11Gi", "is invalid")
	o.refused("helm rollback fencepost 4", "a member is down")
	samePods()
}

// The nodes leave one CPU of a quota. The Jobs get pods with a default limit, and without one.
func tightQuota(o *operator) {
	o.write("limits.yaml", `{apiVersion: v1, kind: LimitRange, metadata: {name: cpu}, spec: {limits: [{type: Container, default: {cpu: 250m}}]}}`)
	o.run("echo 'resources: {limits: {cpu: 2}}' >> values.yaml; kubectl create -f limits.yaml; kubectl create quota cpu --hard=limits.cpu=7")
	o.await("kubectl get quota cpu", "0/7")
	o.issueCertificates(testca.New(o.t), 90)
	o.follow("Install")
	o.await("kubectl get quota cpu", "6/7")
	backUp := o.blocks("Back up", "console")[0]
	o.run(backUp + upgrade)
	o.checkNoDifference()

	o.run("kubectl delete limitrange/cpu job/first-backup")
	o.run(backUp + upgrade)
}

// Two revisions differ only by a post-renderer's patch, so a rollback would restart the nodes.
func postRendered(o *operator) {
	o.run("echo 'podAnnotations: {note: before-patch}' >> values.yaml; mkdir -p plugins/sed")
	// Helm 3 runs the program of this name, and Helm 4 the plugin.
	o.write("plugins/sed/plugin.yaml", `{apiVersion: v1, type: postrenderer/v1, name: sed, version: 1.0.0, runtime: subprocess, runtimeConfig: {platformCommand: [{command: sed}]}}`)
	o.issueCertificates(testca.New(o.t), 90)
	o.run("HELM_PLUGINS=$PWD/plugins " + install + waiting + " --post-renderer=sed --post-renderer-args=s/before-patch/after-patch/" + quickly)
	o.await("kubectl get pod fencepost-0 -o jsonpath={..annotations.note}", "after-patch")
	o.run(upgrade + waiting)
	o.checkAtomicRollback()
	o.checkNoDifference()

	o.damageAMember()
	samePods := o.unchanged(showPods)
	o.run("helm rollback fencepost 2")
	o.refused("helm rollback fencepost 1", "a member is down")
	samePods()
}

// checkNoDifference compares as helm-diff does when it sees the cluster.
func (o *operator) checkNoDifference() {
	o.run(`{ helm get manifest fencepost; helm get hooks fencepost; } > deployed
helm template fencepost deploy/chart -f values.yaml --is-upgrade --api-versions cert-manager.io/v1 --dry-run=server > rendered
diff <(grep . deployed | sort) <(grep . rendered | sort)`)
}

// checkAtomicRollback has an upgrade refused. Its rollback must succeed.
func (o *operator) checkAtomicRollback() {
	o.refused(upgrade+quickly+waiting+" --atomic --set replicas=1", "has been rolled back")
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
	o.checkAtomicRollback()
	o.run(upgrade + " --set image.tag=" + r.version + waiting)
	o.run("helm rollback fencepost 1")
	samePods()

	o.run("helm upgrade fencepost deploy/chart --reuse-values" + waiting)
	o.await(inPod+"cluster status | grep -cF "+checkout.Version(o.t), "3\n")
	sameContexts()
	o.run(upgrade + waiting)
	o.checkNoDifference()
	finish()
	sameContexts()
	sameSecrets()
	sameCluster()
}
