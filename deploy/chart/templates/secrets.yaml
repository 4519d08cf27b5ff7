{{- $name := include "fencepost.name" . }}
{{- /*
Helm makes the permissions if it can see that there are none, also in an upgrade that adds this chart to a release.
leftovers.yaml refuses that where data exists. As hooks, the Secrets are no part of the release, so no later
upgrade, rollback or uninstall touches them.
*/}}
{{- if include "fencepost.lacksPermissions" . }}
{{- $principals := dict "admin" (dict "admin" true "read" (list "") "watch" (list "")) "backup" (dict "backup" true) "metrics" (dict) }}
{{- range $principal, $permissions := $principals }}
{{- $token := randAlphaNum 43 }}
{{- $_ := set $permissions "token_sha256" (sha256sum $token) }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-{{ $principal }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-weight: "-3"
data:
  token: {{ b64enc $token }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-weight: "-2"
data:
  auth.yaml: {{ dict "node_secret" (randAlphaNum 43) "principals" $principals | toYaml | printf "%s\n" | b64enc }}
{{- end }}
