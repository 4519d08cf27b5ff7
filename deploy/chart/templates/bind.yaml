{{- $name := include "fencepost.name" . }}

{{- define "fencepost.bindSpec" -}}
template:
  metadata:
    {{- include "fencepost.podMetadata" (list . "bind") | nindent 4 }}
  spec:
    restartPolicy: Never
    {{- include "fencepost.pod" . | nindent 4 }}
    containers:
      - name: bind
        {{- include "fencepost.container" . | nindent 8 }}
        args: [version]
        {{- include "fencepost.jobResources" (list . "small") | nindent 8 }}
        volumeMounts:
          - {name: backups, mountPath: /backups, readOnly: true}
    volumes:
      - {name: backups, persistentVolumeClaim: {claimName: {{ include "fencepost.name" . }}-backups}}
{{- end }}

{{- if .Values.backup.enabled }}
{{- $spec := include "fencepost.bindSpec" . | fromYaml }}
{{- /* A Job's pod can't be changed, so another pod needs another name. */}}
{{- $job := printf "%s-bind-%s" $name (toJson $spec | sha256sum | trunc 8) }}
{{- $obsolete := list $job }}
{{- range (lookup "batch/v1" "Job" .Release.Namespace "").items }}
{{- if eq (dig "labels" "app" "" .metadata) (print $name "-bind") }}
{{- $obsolete = append $obsolete .metadata.name }}
{{- end }}
{{- end }}

{{- /* helm-diff renders an upgrade without seeing the cluster. */}}
{{- $bound := .Release.IsUpgrade }}
{{- if include "fencepost.connected" . }}
{{- $bound = lookup "v1" "PersistentVolumeClaim" .Release.Namespace (print $name "-backups") | dig "spec" "volumeName" "" }}
{{- end }}
{{- if not $bound }}
{{- $obsolete = without $obsolete $job }}
# Many storage classes bind a volume only when a pod uses it, and 'helm --wait' waits for that.
# This pod writes nothing. It is no hook, because hooks run before the claim exists, or after the wait.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $job }}
  labels: {app: {{ $name }}-bind}
spec:
  {{- toYaml $spec | nindent 2 }}
{{- end }}

{{- range uniq $obsolete }}
---
# Deletes the Job of this name before the check, and runs no pod. Helm 3.19 can't roll back
# a refused upgrade while an object exists that the upgrade would have deleted.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ . }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  completions: 0
  ttlSecondsAfterFinished: 60
  {{- toYaml $spec | nindent 2 }}
{{- end }}
{{- end }}
