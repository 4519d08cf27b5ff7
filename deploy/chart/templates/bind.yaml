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
{{- $spec := dict }}
{{- if not (lookup "v1" "PersistentVolumeClaim" .Release.Namespace (print $name "-backups") | dig "spec" "volumeName" "") }}
{{- $spec = include "fencepost.bindSpec" . | fromYaml }}
{{- else }}
{{- /* A finished Job stays as it is. Helm 3.19 can't roll back a refused upgrade that would have deleted an object. */}}
{{- range (lookup "batch/v1" "Job" .Release.Namespace "").items }}
{{- if and (eq (dig "labels" "app" "" .metadata) (print $name "-bind")) .status.succeeded }}
{{- $spec = dig "annotations" "fencepost/spec" "{}" .metadata | fromJson }}
{{- end }}
{{- end }}
{{- end }}
{{- with $spec }}
# Many storage classes bind a volume only when a pod uses it, and 'helm --wait' waits for that.
# This pod writes nothing. It is no hook, because hooks run before the claim exists, or after the wait.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-bind-{{ toJson . | sha256sum | trunc 8 }} # a Job's pod can't be changed
  labels: {app: {{ $name }}-bind}
  annotations:
    fencepost/spec: {{ toJson . | quote }}
spec:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
