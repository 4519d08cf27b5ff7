{{- define "fencepost.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false # they would set variables such as FENCEPOST_PORT, and those are read as flags
{{ include "fencepost.securityContext" (list . "podSecurityContext") }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end }}

{{- /* The labels and annotations of a pod. It takes a list: the top context, and for any pod but a node, its role. */}}
{{- define "fencepost.podMetadata" -}}
{{- $top := first . }}
{{- $role := rest . }}
{{- $own := and $role $top.Values.jobs | default dict }}
{{- $app := prepend $role (include "fencepost.name" $top) | join "-" -}}
labels:
  {{- mergeOverwrite (dict "app" $app) ($top.Values.podLabels | default dict) ($own.podLabels | default dict) | toYaml | nindent 2 }}
{{- with mergeOverwrite (dict) ($top.Values.podAnnotations | default dict) ($own.podAnnotations | default dict) }}
annotations: {{ toJson . }}
{{- end }}
{{- end }}

{{- /* With --reuse-values, a release of 0.4.0 never gets the defaults of a newer values.yaml. */}}
{{- define "fencepost.contextsOf040" -}}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{- /* It takes a list: the top context, and the name of the value. */}}
{{- define "fencepost.securityContext" -}}
{{- $values := (first .).Values }}
{{- $context := dict }}
{{- if not $values.defaultsVersion }}
{{- $context = get (include "fencepost.contextsOf040" . | fromYaml) (last .) }}
{{- end }}
{{- range $field, $value := get $values (last .) | default dict }}
{{- if kindIs "invalid" $value }}
{{- $context = unset $context $field }}
{{- else }}
{{- $context = set $context $field $value }}
{{- end }}
{{- end -}}
securityContext:
  {{- toYaml $context | nindent 2 }}
{{- end }}

{{- define "fencepost.containerSettings" -}}
{{ include "fencepost.securityContext" (list . "securityContext") }}
{{- with .Values.image.pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
{{- end }}

{{- define "fencepost.container" -}}
image: {{ required "set image.repository to your build of deploy/Containerfile" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{ include "fencepost.containerSettings" . }}
{{- end }}

{{- /* A quantity of CPU, such as 0.5 or 500m, in thousandths. */}}
{{- define "fencepost.millicores" -}}
{{ toString . | trimSuffix "m" | mulf (ternary 1 1000 (hasSuffix "m" (toString .))) | ceil | int }}
{{- end }}

{{- /*
For any pod but a node. It takes a list: the top context, and "small" or "large". A large pod reads a
whole backup or data directory.
*/}}
{{- define "fencepost.jobResources" -}}
{{- $values := (first .).Values }}
{{- $own := ($values.jobs).resources | default dict }}
{{- $limits := pick ($values.resources.limits | default dict) "memory" }}
{{- $requests := dict "cpu" "100m" "memory" "128Mi" }}
{{- if eq (last .) "small" }}
{{- $requests = dict "cpu" "10m" "memory" "32Mi" }}
{{- if not ($own.requests).memory }}
{{- $limits = set $limits "memory" "128Mi" }}
{{- end }}
{{- end }}
{{- /* If the nodes have a CPU limit, a quota may demand one of every pod, and have little left. A request must not exceed its limit. */}}
{{- $ofNodes := include "fencepost.millicores" ($values.resources.limits).cpu | int }}
{{- if $ofNodes }}
{{- $usual := min $ofNodes (ternary 100 500 (eq (last .) "small")) }}
{{- $limits = set $limits "cpu" (printf "%dm" (max $usual (include "fencepost.millicores" ($own.requests).cpu))) }}
{{- end }}
{{- if or ($own.limits).cpu (and $ofNodes (lt $ofNodes 100)) }}
{{- $requests = set $requests "cpu" "10m" }}
{{- end -}}
resources:
  {{- mergeOverwrite (dict "requests" $requests "limits" $limits) $own | toYaml | nindent 2 }}
{{- end }}

{{- define "fencepost.claim" -}}
accessModes: [ReadWriteOnce]
resources: {requests: {storage: {{ .size }}}}
{{- with .className }}
storageClassName: {{ quote . }}
{{- end }}
{{- end }}

{{- define "fencepost.certificateEnv" -}}
- {name: FENCEPOST_TLS_CA, value: /run/tls/ca.crt}
- {name: FENCEPOST_TLS_CERT, value: /run/tls/tls.crt}
- {name: FENCEPOST_TLS_KEY, value: /run/tls/tls.key}
{{- end }}

{{- /* How a client's pod reaches the cluster. It never gets the nodes' key. */}}
{{- define "fencepost.clientEnv" -}}
- {name: FENCEPOST_ENDPOINTS, value: "{{ include "fencepost.scheme" . }}://{{ include "fencepost.name" . }}:7001"}
- {name: FENCEPOST_AUTH_TOKEN_FILE, value: /run/fencepost/token}
{{- if .Values.tls.requireClientCertificates }}
{{ include "fencepost.certificateEnv" . }}
{{- else if .Values.tls.enabled }}
- {name: FENCEPOST_TLS_CA, value: /run/tls/ca.crt}
{{- end }}
{{- end }}

{{- define "fencepost.credentialMounts" -}}
- {name: token, mountPath: /run/fencepost, readOnly: true}
{{- if .Values.tls.enabled }}
- {name: tls, mountPath: /run/tls, readOnly: true}
{{- end }}
{{- end }}

{{- /* The Secrets are optional, because a recovery needs none, and an uninstall may have removed them. */}}
{{- define "fencepost.clientTLSVolume" -}}
- name: tls
  projected:
    defaultMode: 0440
    sources:
      - secret: {name: {{ include "fencepost.tlsSecret" . | quote }}, optional: true, items: [{key: ca.crt, path: ca.crt}]}
      {{- if .Values.tls.requireClientCertificates }}
      - secret: {name: {{ include "fencepost.name" . }}-client-tls, optional: true, items: [{key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}]}
      {{- end }}
{{- end }}

{{- define "fencepost.checkArgs" -}}
[--timeout={{ int .Values.check.timeoutSeconds }}s, --stable-for={{ int .Values.check.stableSeconds }}s]
{{- end }}

{{- /* The spec of a hook's Job. It takes a dict: top, args, whether the Secrets are optional, and for a rollback, the id of its revision. */}}
{{- define "fencepost.hook" -}}
{{- $top := .top -}}
backoffLimit: 0
ttlSecondsAfterFinished: 3600
template:
  metadata:
    {{- include "fencepost.podMetadata" (list $top "task") | nindent 4 }}
  spec:
    restartPolicy: Never
    {{- include "fencepost.pod" $top | nindent 4 }}
    containers:
      - name: hook
        {{- include "fencepost.container" $top | nindent 8 }}
        args:
          - cluster
          - chart-hook
          - --endpoints={{ include "fencepost.urls" (list $top 5) }}
          - --replicas={{ $top.Values.replicas }}
          - --auth-file=/etc/fencepost/auth.yaml
          {{- toYaml .args | nindent 10 }}
        {{- if .revision }}
        envFrom:
          - configMapRef: {name: {{ include "fencepost.name" $top }}-revision, optional: true}
          - configMapRef: {name: {{ include "fencepost.name" $top }}-finished, optional: true}
        {{- end }}
        {{- if or .revision $top.Values.tls.enabled }}
        env:
        {{- end }}
          {{- if .revision }}
          {{- /* The hook compares these two. They are variables, because an older image would refuse new flags. */}}
          - {name: CHART_REVISION, value: "{{ .revision }},{{ .revision }}"}
          - {name: CHART_APPLIED_REVISION, value: "$(CHART_APPLIED_REVISION),$(CHART_FINISHED_REVISION)"}
          {{- end }}
          {{- if $top.Values.tls.enabled }}
          {{- include "fencepost.certificateEnv" $top | nindent 10 }}
          {{- end }}
        {{- include "fencepost.jobResources" (list $top "small") | nindent 8 }}
        volumeMounts:
          - {name: auth, mountPath: /etc/fencepost, readOnly: true}
          {{- if $top.Values.tls.enabled }}
          - {name: tls, mountPath: /run/tls, readOnly: true}
          {{- end }}
    volumes:
      - {name: auth, secret: {secretName: {{ include "fencepost.authSecret" $top | quote }}, defaultMode: 0440, optional: {{ .optional }}}}
      {{- if $top.Values.tls.enabled }}
      - {name: tls, secret: {secretName: {{ include "fencepost.tlsSecret" $top | quote }}, defaultMode: 0440, optional: {{ .optional }}}}
      {{- end }}
{{- end }}
