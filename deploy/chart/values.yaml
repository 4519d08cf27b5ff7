# See docs/operations/kubernetes.md. NAME is the release's name, followed by -fencepost unless it contains that word.
# As a sub-chart, it also accepts the value "enabled", for a condition such as fencepost.enabled.

image:
  repository: "" # required: build deploy/Containerfile, and push it to your registry
  tag: "" # by default, the chart's version
  pullPolicy: "" # Always, IfNotPresent or Never. By default, Kubernetes chooses
  pullSecrets: [] # names of Secrets

replicas: 3 # 1, 3 or 5. Before you lower it, remove the members that will go

auth:
  # A Secret with the entry auth.yaml. By default it is NAME, which the first 'helm install' creates.
  # With your own, also create NAME-admin, NAME-backup and NAME-metrics, each with an auth token in the entry token.
  existingSecret: ""

tls:
  enabled: true # the probes then use port 7201, which serves only /livez and /readyz
  # A Secret with tls.crt, tls.key and ca.crt. By default, cert-manager issues the certificate.
  existingSecret: ""
  # Your own cert-manager issuer, such as {kind: ClusterIssuer, name: internal}. It must fill in ca.crt.
  # By default, the release gets its own CA.
  issuerRef: {}
  # Clients need a certificate from the same CA, so give them one first.
  # Backups and Prometheus use the one in the Secret NAME-client-tls. Without cert-manager, create it yourself.
  requireClientCertificates: false

storage: # Kubernetes refuses to change these later. To grow a volume, edit its PersistentVolumeClaim
  size: 10Gi
  className: "" # choose one with local SSDs, if there is one

resources: # no limit for the CPU: a node that gets none for a moment loses its leadership
  requests: {cpu: 500m, memory: 1Gi}
  limits: {memory: 1Gi}
extraArgs: [] # more flags of 'fencepost server', such as --max-data-bytes=4GiB

# These apply to all pods.
nodeSelector: {}
tolerations: []
priorityClassName: ""
podLabels: {} # any but "app"
podAnnotations: {}
# null removes a field. OpenShift assigns the three ids, so set them to null there.
# For a sub-chart, pass that with -f or --set: Helm 4.2 ignores a null in the parent's own values.yaml.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532 # if you change it later, also change fsGroup, so that the new user gets access to the files
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch # or each start makes private files writable for the group
  seccompProfile: {type: RuntimeDefault}
securityContext: # of each container
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

jobs: # overrides for all pods but the nodes: hooks, backups and tasks
  podLabels: {}
  podAnnotations: {} # such as {linkerd.io/inject: disabled}, if a mesh's sidecar would keep a Job from ending
  # By default, they request little. Backups and tasks have the nodes' memory limit.
  # If the nodes have a CPU limit, backups and tasks are limited to 500m, and the others to 100m.
  resources: {}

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

serviceMonitor: # this and the alerts need the Prometheus operator
  enabled: false
  labels: {} # by which your Prometheus selects it

alerts: # they cover all clusters that a Prometheus scrapes, so enable them in one release
  enabled: false
  labels: {}

networkPolicy: # opens the Raft port only to nodes
  enabled: false
  clients: # who may reach the API, as in a NetworkPolicy's "from". If Prometheus runs elsewhere, add it
    - podSelector: {} # all pods of this namespace

task: # only for 'helm template': a pod that runs once, with a volume at /volume
  claim: "" # the name of a PersistentVolumeClaim
  args: [] # for fencepost. Without any, the pod has a shell, and can read the volume at /backups

defaultsVersion: 2 # leave it: without it, the chart knows that --reuse-values has kept the defaults of 0.4.0
