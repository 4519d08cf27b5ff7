# See docs/operations/kubernetes.md. NAME is the release's name, followed by -fencepost unless it contains that word.

image:
  repository: "" # required: build deploy/Containerfile, and push it to your registry
  tag: "" # by default, the chart's version
  pullSecrets: [] # names of Secrets

replicas: 3 # 1, 3 or 5. Before you lower it, remove the members that will go

auth:
  # A Secret with the entry auth.yaml. By default it is NAME, which the first 'helm install' creates.
  # With your own, also create NAME-admin, NAME-backup and NAME-metrics, each with an auth token in the entry token.
  existingSecret: ""

tls:
  enabled: true
  # A Secret with tls.crt, tls.key and ca.crt. By default, cert-manager issues the certificate.
  existingSecret: ""
  # Your own cert-manager issuer, such as {kind: ClusterIssuer, name: internal}. By default, the release gets its own CA.
  issuerRef: {}
  # Clients need a certificate from the same CA. Backups and Prometheus use the one in the Secret NAME-client-tls.
  requireClientCertificates: false

storage: # Kubernetes refuses to change these later. To grow a volume, edit its PersistentVolumeClaim
  size: 10Gi
  className: "" # choose one with local SSDs, if there is one

resources: # no limit for the CPU: a node that gets none for a moment loses its leadership
  requests: {cpu: 500m, memory: 1Gi}
  limits: {memory: 1Gi}
nodeSelector: {}
tolerations: []
extraArgs: [] # more flags of 'fencepost server', such as --max-data-bytes=4GiB

check: # refuses an upgrade or a rollback that could lose the quorum
  enabled: true
  timeoutSeconds: 15 # how long it waits for the cluster to become healthy
  stableSeconds: 20 # how long no node may restart after that. The steps of a rollout are up to 15 seconds apart

backup:
  enabled: false
  schedule: "17 0 * * *" # the alert FencepostBackupOld expects one a day
  keep: 7
  storage:
    size: 10Gi
    className: "" # choose one that outlives a machine

serviceMonitor:
  enabled: false
  labels: {} # by which your Prometheus selects it

alerts: # they cover all clusters that a Prometheus scrapes, so enable them in one release
  enabled: false
  labels: {}

networkPolicy:
  enabled: false
  clients: # who may reach the API, as in a NetworkPolicy's "from"
    - podSelector: {} # all pods of this namespace

task: # only for 'helm template': a pod that runs once, with a volume at /volume
  claim: "" # the name of a PersistentVolumeClaim
  args: [] # for fencepost. Without any, the pod has a shell, and can read the volume at /backups
