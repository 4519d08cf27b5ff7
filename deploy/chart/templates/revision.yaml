{{- if include "fencepost.connected" . }}
# After a refused upgrade, --atomic rolls back to the revision that still runs. With this record, the check
# lets that pass. If it refused, Helm would leave the release pending.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "fencepost.name" . }}-revision
data:
  CHART_APPLIED_REVISION: {{ quote .Release.Revision }}
{{- end }}
