#!/usr/bin/env bash
# Follows the manual's own commands, with --wait, a foreign user id and a quota, under a holder in a pod.
set -euo pipefail
if ! grep -qsx 'current-context: lab' ~/kubeconfig; then
  echo "kubelet: only test.sh may run this script" >&2
  exit 1
fi
export KUBECONFIG=~/kubeconfig

# blocks HEADING LANGUAGE [PAGE] prints the code under a heading, without prompts. It fails if there is none.
blocks() {
  awk -v heading="$1" -v opening='```'"$2" '
    /^```$/ { inside = 0 }
    inside { sub(/^\$ /, ""); print; next }
    sub(/^#+ /, "") { section = $0 }
    section == heading && $0 == opening { inside = 1 }
  ' "docs/${3:-operations/kubernetes.md}" | grep .
}

# follow HEADING [SED_SCRIPT]
follow() {
  local commands
  echo "== $SECONDS s: $1"
  commands=$(blocks "$1" console | sed -e 's/--timeout=5m/--timeout=20m/' -e "${2:-}")
  eval "$commands"
}

helm() {
  case $1 in
    install | upgrade) command helm "$@" --wait --timeout 20m ;;
    *) command helm "$@" ;;
  esac
}

await() {
  for _ in {1..200}; do
    "$@" 2>/dev/null && return
    sleep 5
  done
  "$@"
}

# The guest's clock falls behind, so a new certificate would not be valid yet.
set_clock() {
  local now=$EPOCHSECONDS
  socat - UNIX:clock < <(echo "$now" && sleep 3)
  grep "clock set to $now" console.log
}

leases() { kubectl exec fencepost-0 -- /fencepost leases; }
holders_token() { leases | awk '$2 == "yes" {print $4}' | grep .; }
revisions() { kubectl get pod -l app=fencepost -o 'jsonpath={..labels.controller-revision-hash}'; }

blocks Install yaml >values.yaml
cat >>values.yaml <<END
podSecurityContext: {runAsUser: 1000680000, runAsGroup: null, fsGroup: 1000680000}
resources: {requests: {cpu: 50m, memory: 64Mi}, limits: {cpu: 1}}
extraArgs: [--heartbeat-timeout=3s, --election-timeout=3s, --leader-lease=3s, --disk-bound=60s]
check: {stableSeconds: 1, timeoutSeconds: 120}
END
kubectl create quota cpu --hard=limits.cpu=100
follow 'Your own certificate'
await set_clock
follow Install
kubectl get configmap fencepost-formed
kubectl get pod fencepost-0 -o 'jsonpath={..runAsUser}' | grep -x 1000680000
follow 'Connect a job'
kubectl annotate pod -l app=fencepost sync=1 # makes the kubelet project the new permissions now
follow 'Back up'
kubectl delete quota cpu # the manual's jobs have no limits

blocks 'A Kubernetes CronJob' yaml guide/recipes.md | sed 's/^spec:/&\n  suspend: true/' | kubectl create -f -
kubectl create job tonight --from=cronjob/report
kubectl wait --for=condition=Complete --timeout=20m job/tonight
kubectl logs -l job-name=tonight | grep 'report with token [1-9]'

blocks 'Connect a job' yaml | sed 's|--, /report|--, /bin/sleep, "3600"|' | kubectl create -f -
token=$(await holders_token)
before=$(revisions)
echo 'podAnnotations: {restart: "1"}' >>values.yaml
follow Upgrade
test "$(revisions)" != "$before"
test "$(await holders_token)" = "$token"
kubectl delete job report --cascade=foreground
leases | grep -E '^report +no' # lock, as process 1, has released it on TERM

follow Restore '1!d'
echo "passed after $SECONDS s"
