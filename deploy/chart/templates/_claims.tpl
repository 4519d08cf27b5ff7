{{- /* A size in bytes. Kubernetes stores 1024Mi as 1Gi. */}}
{{- define "fencepost.bytes" -}}
{{- $units := dict "M" 1e6 "G" 1e9 "T" 1e12 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 }}
{{- mul (regexFind "^[0-9]+" .) (get $units (regexFind "[A-Za-z]*$" .) | default 1) }}
{{- end }}

{{- /* Not empty if a claim waits for other storage than the values name. It takes a list: the claim, and those values. */}}
{{- define "fencepost.awaitsOtherStorage" -}}
{{- $claim := first . }}
{{- $storage := last . }}
{{- if and $claim (not $claim.spec.volumeName) }}
{{- $otherSize := ne (include "fencepost.bytes" $claim.spec.resources.requests.storage) (include "fencepost.bytes" $storage.size) }}
{{- $otherClass := ne ($claim.spec.storageClassName | default "") $storage.className }}
{{- /* A class that Kubernetes filled in has no field manager. Looking up the default would need rights outside the namespace. */}}
{{- $bothDefault := not (or $storage.className (contains "f:storageClassName" (toJson $claim.metadata.managedFields))) }}
{{- if or $otherSize (and $otherClass (not $bothDefault)) }}true{{ end }}
{{- end }}
{{- end }}
