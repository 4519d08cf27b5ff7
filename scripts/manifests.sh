#!/usr/bin/env bash
# Renders deploy/kubernetes*.yaml from the Helm chart. Each file keeps its heading, up to the first "---".
# It also copies the alerts into the chart, where a link would break when the chart is copied.
#
#   manifests.sh [DIR]   writes them to DIR instead of deploy/
set -euo pipefail
deploy=$(dirname "${BASH_SOURCE[0]}")/../deploy
target=${1:-$deploy}

# render FILE TEMPLATE [FLAG...]
render() {
  local heading objects
  heading=$(sed '/^---$/,$d' "$deploy/$1")
  objects=$(helm template fencepost "$deploy/chart" --kubeconfig /dev/null --show-only "templates/$2" \
    --set image.repository=fencepost,tls.enabled=false "${@:3}")
  printf '%s\n%s\n' "$heading" "$objects" | grep -vE '^(# Source: |$)' >"$target/$1"
}

render kubernetes.yaml nodes.yaml
render kubernetes-backup.yaml backup.yaml --set backup.enabled=true
render kubernetes-restore.yaml task.yaml --set task.claim=fencepost-backups
install -D -m 644 "$deploy/alerts.yaml" "$target/chart/alerts.yaml"
