{{- $name := include "fencepost.name" . }}
{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels: {{ toJson .Values.serviceMonitor.labels }}
spec:
  selector:
    matchLabels: {app: {{ $name }}-nodes}
  endpoints:
    - port: http
      scheme: {{ include "fencepost.scheme" . }}
      authorization:
        credentials: {name: {{ $name }}-metrics, key: token}
      {{- if .Values.tls.enabled }}
      tlsConfig:
        serverName: {{ $name }}
        ca: {secret: {name: {{ include "fencepost.tlsSecret" . | quote }}, key: ca.crt}}
        {{- if .Values.tls.requireClientCertificates }}
        cert: {secret: {name: {{ $name }}-client-tls, key: tls.crt}}
        keySecret: {name: {{ $name }}-client-tls, key: tls.key}
        {{- end }}
      {{- end }}
      relabelings: # the alerts expect one job for each cluster, whose name begins with fencepost
        - {action: replace, targetLabel: job, replacement: fencepost/{{ .Release.Namespace }}/{{ $name }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- if .Values.alerts.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{ toJson .Values.alerts.labels }}
spec:
  groups:
    {{- (.Files.Get "alerts.yaml" | fromYaml).groups | required "the chart's alerts.yaml must be a copy of deploy/alerts.yaml" | toYaml | nindent 4 }}
{{- end }}
