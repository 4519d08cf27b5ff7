{{- $name := include "fencepost.name" . }}
{{- if .Values.backup.enabled }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
spec:
  schedule: {{ quote .Values.backup.schedule }} # the alert FencepostBackupOld expects one a day
  concurrencyPolicy: Replace # a job that hangs must not stop the next ones
  jobTemplate:
    spec:
      backoffLimit: 10
      template:
        metadata:
          # Not the nodes' label: the Services would send requests here.
          {{- include "fencepost.podMetadata" (list . "backup") | nindent 10 }}
        spec:
          restartPolicy: Never # so a failed pod's log stays
          {{- include "fencepost.pod" . | nindent 10 }}
          containers:
            - name: backup
              {{- include "fencepost.container" . | nindent 14 }}
              args: [snapshot, save, /backups, --keep={{ .Values.backup.keep }}, --timeout=1m]
              env:
                {{- include "fencepost.clientEnv" . | nindent 16 }}
              {{- include "fencepost.jobResources" (list . "large") | nindent 14 }}
              volumeMounts:
                - {name: backups, mountPath: /backups}
                {{- include "fencepost.credentialMounts" . | nindent 16 }}
          volumes:
            - {name: backups, persistentVolumeClaim: {claimName: {{ $name }}-backups}}
            - {name: token, secret: {secretName: {{ $name }}-backup, defaultMode: 0440}}
            {{- if .Values.tls.enabled }}
            {{- include "fencepost.clientTLSVolume" . | nindent 12 }}
            {{- end }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-backups
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
spec:
  {{- include "fencepost.claim" .Values.backup.storage | nindent 2 }}
{{- end }}
