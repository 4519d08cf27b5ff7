{{- $name := include "fencepost.name" . }}
{{- /* What the schema can't check, or can't explain. This file renders nothing. */}}
{{- $tls := .Values.tls }}

{{- if not (regexMatch "^[a-z][a-z0-9-]{0,44}$" $name) }}
{{- fail (printf "the name %s must begin with a letter, have no dot, and have at most 45 characters: choose another name for the release" $name) }}
{{- end }}
{{- if and (not $tls.enabled) (or $tls.existingSecret $tls.issuerRef $tls.requireClientCertificates) }}
{{- fail "tls.enabled is false, so the other values under tls would be ignored: remove them, or enable TLS" }}
{{- end }}
{{- if and $tls.existingSecret $tls.issuerRef }}
{{- fail "set only one of tls.existingSecret and tls.issuerRef" }}
{{- end }}
{{- if eq (toString .Values.enabled) "false" }}
{{- fail "enabled is false, but that works only for a sub-chart: give the dependency a condition, such as fencepost.enabled" }}
{{- end }}
{{- range list .Values.podLabels (.Values.jobs).podLabels }}
{{- if hasKey (. | default dict) "app" }}
{{- fail "remove app from podLabels: the chart selects its pods by that label" }}
{{- end }}
{{- end }}
{{- range .Values.extraArgs }}
{{- if regexMatch "^--(name|data-dir|peers|expect|join-only|auth-file|config|(http|raft|probe)-addr|advertise-.*|(raft-)?tls-.*)(=|$)" . }}
{{- fail (printf "remove %s from extraArgs: the chart sets that flag" .) }}
{{- end }}
{{- end }}

{{- if include "fencepost.connected" . }}
{{- if .Values.task.claim }}
{{- fail "task is only for 'helm template': in a release, it would run again" }}
{{- end }}
{{- if and $tls.enabled (not $tls.existingSecret) (not (.Capabilities.APIVersions.Has "cert-manager.io/v1")) }}
{{- fail "cert-manager is not installed: install it, or set tls.existingSecret" }}
{{- end }}
{{- end }}
