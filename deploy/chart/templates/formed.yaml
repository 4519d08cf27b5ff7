{{- $name := include "fencepost.name" . }}
{{- /* Without Helm to order the hooks, the ConfigMap would come too early, and no cluster could form. */}}
{{- if and (include "fencepost.connected" .) (not (lookup "v1" "ConfigMap" .Release.Namespace (print $name "-formed"))) }}
{{- /* Only a cluster's node gets ready. Then the record comes first, because the rest of the upgrade may fail. */}}
{{- $serving := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "status" "readyReplicas" 0 }}
{{- if not $serving }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-forming
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  {{- include "fencepost.hook" (dict "top" . "args" (list "--await-cluster" "--timeout=30m") "optional" false) | nindent 2 }}
{{- end }}
---
# Records, outside the volumes, that the cluster exists. As a hook, it outlasts rollbacks and an uninstall.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-formed
  annotations:
    {{- if $serving }}
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "-1"
    {{- else }}
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-weight: "1"
    {{- end }}
data:
  FENCEPOST_JOIN_ONLY: "true"
{{- end }}
