# A nightly backup of the cluster in kubernetes.yaml. Put your image's name below. Then, where auth.yaml is:
#
#   umask 077
#   fencepost auth add backup --backup > backup.token
#   kubectl create secret generic fencepost --from-file=auth.yaml --dry-run=client -o yaml | kubectl replace -f -
#   kubectl create secret generic fencepost-backup --from-file=token=backup.token
#   kubectl apply -f deploy/kubernetes-backup.yaml
#   kubectl create job first-backup --from=cronjob/fencepost-backup
#
# That job retries until the nodes have the new permissions, which may take a minute or two.
# The last seven backups stay on the volume fencepost-backups. Copy them elsewhere, with a pod that mounts it as
# user 65532: 'kubectl delete -f' on this file deletes them, and so may the loss of the Kubernetes cluster.
#
# 'make manifests' generates the rest of this file from deploy/chart.
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: fencepost-backups
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 10Gi}}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: fencepost-backup
spec:
  schedule: "17 0 * * *" # the alert FencepostBackupOld expects one a day
  concurrencyPolicy: Replace # a job that hangs must not stop the next ones
  jobTemplate:
    spec:
      backoffLimit: 10
      template:
        metadata:
          # Not the nodes' label: the Services would send requests here.
          labels:
            app: fencepost-backup
        spec:
          restartPolicy: Never # so a failed pod's log stays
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
            - name: backup
              image: fencepost:0.14.0
              securityContext:
                allowPrivilegeEscalation: false
                capabilities:
                  drop:
                  - ALL
                readOnlyRootFilesystem: true
              args: [snapshot, save, /backups, --keep=7, --timeout=1m]
              env:
                - {name: FENCEPOST_ENDPOINTS, value: "http://fencepost:7001"}
                - {name: FENCEPOST_AUTH_TOKEN_FILE, value: /run/fencepost/token}
              resources:
                limits:
                  memory: 1Gi
                requests:
                  cpu: 100m
                  memory: 128Mi
              volumeMounts:
                - {name: backups, mountPath: /backups}
                - {name: token, mountPath: /run/fencepost, readOnly: true}
          volumes:
            - {name: backups, persistentVolumeClaim: {claimName: fencepost-backups}}
            - {name: token, secret: {secretName: fencepost-backup, defaultMode: 0440}}
