{{- $name := include "fencepost.name" . }}
{{- /*
After a refused upgrade, --atomic rolls back to what still runs. If the check refused that, Helm would leave the release
pending. A rollback renders no template, so two records tell its check what runs. If they differ, Helm was stopped halfway.
They have a hash, because Helm reuses the numbers of revisions, and helm-diff doesn't know them.
*/}}
# Helm writes this before it changes the StatefulSet.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-revision
data:
  CHART_APPLIED_REVISION: {{ include "fencepost.nodesHash" . | quote }}
---
# Helm writes this after it has changed the StatefulSet.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-finished
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
data:
  CHART_FINISHED_REVISION: {{ include "fencepost.nodesHash" . | quote }}
{{- if .Values.check.enabled }}
---
# Refuses a rollback that could lose the quorum.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-check-rollback
  annotations:
    helm.sh/hook: pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  {{- $args := include "fencepost.checkArgs" . | fromYamlArray }}
  {{- include "fencepost.hook" (dict "top" . "args" $args "optional" true "rollback" true) | nindent 2 }}
{{- end }}
