# A pod from which to fetch the backups of kubernetes-backup.yaml: fencepost's own image has no shell.
# The steps of a restore are in docs/operations/kubernetes.md. Delete the pod afterwards; it ends after an hour.
#
# 'make manifests' generates the rest of this file from deploy/chart.
---
apiVersion: v1
kind: Pod
metadata:
  name: "fencepost-backups"
  labels:
    app: fencepost-shell
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  automountServiceAccountToken: false
  enableServiceLinks: false # they would set variables such as FENCEPOST_PORT, and those are read as flags
  securityContext:
    fsGroup: 65532
    fsGroupChangePolicy: OnRootMismatch
    runAsGroup: 65532
    runAsNonRoot: true
    runAsUser: 65532
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: shell
      image: busybox:1.37
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop:
          - ALL
        readOnlyRootFilesystem: true
      command: [sleep, "3600"]
      resources:
        limits:
          memory: 128Mi
        requests:
          cpu: 10m
          memory: 32Mi
      volumeMounts:
        - {name: backups, mountPath: /backups, readOnly: true}
  volumes:
    - {name: backups, persistentVolumeClaim: {claimName: "fencepost-backups"}}
