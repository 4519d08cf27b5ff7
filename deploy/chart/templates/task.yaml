{{- $name := include "fencepost.name" . }}
{{- $task := .Values.task }}
{{- if and $task.claim $task.args }}
apiVersion: v1
kind: Pod
metadata:
  generateName: {{ $name }}-task- # 'kubectl apply' refuses this, so no sync can repeat the task
  {{- include "fencepost.podMetadata" (list . "task") | nindent 2 }}
spec:
  restartPolicy: Never
  {{- include "fencepost.pod" . | nindent 2 }}
  containers:
    - name: task
      {{- include "fencepost.container" . | nindent 6 }}
      args: {{ toJson $task.args | replace "$" "$$" }}
      env:
        {{- include "fencepost.clientEnv" . | nindent 8 }}
      {{- include "fencepost.jobResources" (list . "large") | nindent 6 }}
      volumeMounts:
        - {name: volume, mountPath: /volume}
        {{- include "fencepost.credentialMounts" . | nindent 8 }}
  volumes:
    - {name: volume, persistentVolumeClaim: {claimName: {{ quote $task.claim }}}}
    - {name: token, secret: {secretName: {{ $name }}-admin, defaultMode: 0440, optional: true}}
    {{- if .Values.tls.enabled }}
    {{- include "fencepost.clientTLSVolume" . | nindent 4 }}
    {{- end }}
{{- else if $task.claim }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ quote $task.claim }}
  {{- include "fencepost.podMetadata" (list . "shell") | nindent 2 }}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  {{- include "fencepost.pod" . | nindent 2 }}
  containers:
    - name: shell
      image: busybox:1.37
      {{- include "fencepost.containerSettings" . | nindent 6 }}
      command: [sleep, "3600"]
      {{- include "fencepost.jobResources" (list . "small") | nindent 6 }}
      volumeMounts:
        - {name: backups, mountPath: /backups, readOnly: true}
  volumes:
    - {name: backups, persistentVolumeClaim: {claimName: {{ quote $task.claim }}}}
{{- end }}
