{{- $name := include "fencepost.name" . }}
{{- /* Refuses what doesn't fit the objects of an earlier cluster, or of a failed install. This file renders nothing. */}}
{{- if include "fencepost.connected" . }}
{{- $namespace := .Release.Namespace }}
{{- $statefulSet := lookup "apps/v1" "StatefulSet" $namespace $name }}
{{- $formed := lookup "v1" "ConfigMap" $namespace (print $name "-formed") }}

{{- $hasClaim := false }}
{{- $hasVolume := false }}
{{- $surplus := list }}
{{- $unusable := list }}
{{- range $i := until 5 }}
{{- with lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-%d" $name $i) }}
{{- $hasClaim = true }}
{{- $hasVolume = or $hasVolume .spec.volumeName }}
{{- if and (ge $i (int $.Values.replicas)) (or .spec.volumeName $formed) }}
{{- $surplus = append $surplus .metadata.name }}
{{- end }}
{{- /* A claim that the user has prepared may differ on purpose. */}}
{{- $ours := and (eq (dig "labels" "app" "" .metadata) $name) (not .spec.dataSourceRef) }}
{{- if and $ours (include "fencepost.awaitsOtherStorage" (list . $.Values.storage)) }}
{{- $unusable = append $unusable .metadata.name }}
{{- end }}
{{- end }}
{{- end }}
{{- $backups := lookup "v1" "PersistentVolumeClaim" $namespace (print $name "-backups") }}
{{- if and .Values.backup.enabled (include "fencepost.awaitsOtherStorage" (list $backups .Values.backup.storage)) }}
{{- $unusable = append $unusable $backups.metadata.name }}
{{- end }}

{{- if and $statefulSet .Release.IsInstall }}
{{- fail (printf "the StatefulSet %s exists, and an install would change it unchecked: see 'Without Helm' in docs/operations/kubernetes.md" $name) }}
{{- end }}
{{- if and $unusable (not (and $statefulSet $hasVolume)) }}
{{- $command := printf "kubectl delete -n %s%s pvc/%s" $namespace (ternary "" (print " statefulset/" $name) (empty $statefulSet)) (join " pvc/" $unusable) }}
{{- fail (printf "an earlier attempt has left claims for another storage class or size. They have no volumes, and so no data. Run '%s', and try again" $command) }}
{{- end }}
{{- if and $surplus (not $statefulSet) }}
{{- fail (printf "each of these volumes is of a larger cluster: %s. Install with as many replicas as before. If their members were removed, or that cluster never started, delete them" (join " " $surplus)) }}
{{- end }}
{{- if and $formed (not $hasClaim) (not $statefulSet) }}
{{- fail "there was a cluster of this name, and its volumes are gone. A new one would lack its keys and jobs' records: see 'All volumes are lost' in docs/operations/kubernetes.md" }}
{{- end }}

{{- if include "fencepost.lacksPermissions" . }}
{{- /* A first install may find empty volumes, which the user has prepared or a failed attempt has left. */}}
{{- if or $formed (and $hasVolume .Release.IsUpgrade) }}
{{- fail (printf "the cluster has data, but the Secret %s with its permissions is gone, and new ones would lock out its clients. Put it back, or create the Secrets as under 'Without Helm' in docs/operations/kubernetes.md" $name) }}
{{- end }}
{{- range list "admin" "backup" "metrics" }}
{{- if lookup "v1" "Secret" $namespace (print $name "-" .) }}
{{- fail (printf "the Secret %[1]s-%[2]s exists, but the Secret %[1]s with the permissions does not. Put that back, or delete %[1]s-%[2]s to get new auth tokens" $name .) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
