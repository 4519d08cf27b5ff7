{{- $name := include "fencepost.name" . }}
{{- if .Values.check.enabled }}
# Refuses an upgrade that could lose the quorum. It is a Job because only the nodes know who is a member.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-check
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  {{- $args := include "fencepost.checkArgs" . | fromYamlArray }}
  {{- include "fencepost.hook" (dict "top" . "args" $args "optional" true) | nindent 2 }}
{{- end }}
