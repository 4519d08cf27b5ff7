{{- define "fencepost.name" -}}
{{ .Release.Name }}{{ if not (contains "fencepost" .Release.Name) }}-fencepost{{ end }}
{{- end }}

{{- define "fencepost.scheme" -}}
{{ ternary "https" "http" .Values.tls.enabled }}
{{- end }}

{{- /* What follows a pod's name in DNS. The manifests, which have no TLS, must work in any namespace. */}}
{{- define "fencepost.domain" -}}
{{ include "fencepost.name" . }}-nodes{{ if .Values.tls.enabled }}.{{ .Release.Namespace }}.svc{{ end }}
{{- end }}

{{- /* The URLs of the first pods. It takes a list: the top context, and their number. */}}
{{- define "fencepost.urls" -}}
{{- $top := first . }}
{{- range $i := until (int (last .)) }}
{{- if $i }},{{ end }}{{ include "fencepost.scheme" $top }}://{{ include "fencepost.name" $top }}-{{ $i }}.{{ include "fencepost.domain" $top }}:7001
{{- end }}
{{- end }}

{{- define "fencepost.authSecret" -}}
{{ .Values.auth.existingSecret | default (include "fencepost.name" .) }}
{{- end }}

{{- /* Each issuer has its own Secret, so that cert-manager never replaces another issuer's CA, or the user's, under running nodes. */}}
{{- define "fencepost.tlsSecret" -}}
{{- if .Values.tls.existingSecret }}
{{- .Values.tls.existingSecret }}
{{- else }}
{{- include "fencepost.name" . }}-tls-{{ with .Values.tls.issuerRef }}{{ .kind | default "Issuer" | lower }}-{{ .name }}{{ else }}chart-ca{{ end }}
{{- end }}
{{- end }}

{{- /* Not empty if Helm can see the Kubernetes cluster. Under 'helm template', lookup returns not even an empty list. */}}
{{- define "fencepost.connected" -}}
{{ if lookup "v1" "PersistentVolumeClaim" .Release.Namespace "" }}true{{ end }}
{{- end }}

{{- /* Not empty if the chart is to make the permissions, and Helm can see that there are none. */}}
{{- define "fencepost.lacksPermissions" -}}
{{ if and (not .Values.auth.existingSecret) (include "fencepost.connected" .) (not (lookup "v1" "Secret" .Release.Namespace (include "fencepost.name" .))) }}true{{ end }}
{{- end }}
