{{- $name := include "fencepost.name" . }}
{{- /*
After a refused upgrade, --atomic rolls back to what still runs. If the check refused that, Helm would leave the release
pending. A rollback renders no template, so two records tell its check what runs. If they differ, Helm was stopped halfway.
No template sees what a post-renderer does to the pods, so each revision has its own id.
*/}}
{{- $id := "" }}
{{- if include "fencepost.connected" . }}
{{- $id = lookup "v1" "ConfigMap" .Release.Namespace (print $name "-revision") | dig "data" "CHART_APPLIED_REVISION" "" }}
{{- /* An upgrade to revision 1 is only a preview, such as helm-diff's. It keeps the id, and so shows no difference. */}}
{{- if or .Release.IsInstall (gt .Release.Revision 1) }}
{{- $id = print $id "/" .Release.Revision | sha256sum }}{{/* Helm may reuse the number */}}
{{- end }}
# Helm writes this before it changes the StatefulSet.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-revision
data:
  CHART_APPLIED_REVISION: {{ quote $id }}
---
# Helm writes this after it has changed the StatefulSet.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-finished
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
data:
  CHART_FINISHED_REVISION: {{ quote $id }}
{{- end }}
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
  {{- include "fencepost.hook" (dict "top" . "args" $args "optional" true "revision" $id) | nindent 2 }}
{{- end }}
