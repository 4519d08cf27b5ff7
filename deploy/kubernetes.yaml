# Three nodes on Kubernetes, without Helm and without TLS. Build the image with deploy/Containerfile, push it to
# your registry, and put its name below. Say who may use the cluster, start it, and record that it has formed:
#
#   umask 077
#   fencepost auth add ops --admin --read '' --watch '' > ops.token
#   kubectl create secret generic fencepost --from-file=auth.yaml
#   kubectl create secret generic fencepost-admin --from-file=token=ops.token
#   kubectl apply -f deploy/kubernetes.yaml
#   kubectl rollout status statefulset/fencepost
#   kubectl create configmap fencepost-formed --from-literal=FENCEPOST_JOIN_ONLY=true
#
# Each node needs a machine of its own: with fewer machines, a pod stays Pending.
# For five nodes, change replicas, FENCEPOST_PEERS and FENCEPOST_EXPECT. Before you lower them, read docs/operations/kubernetes.md.
# Programs in the same namespace reach it at http://fencepost:7001.
# Then set up backups with kubernetes-backup.yaml. Until there is one, the alert FencepostNoBackup fires.
#
# 'make manifests' generates the rest of this file from deploy/chart.
---
# Whoever drains machines takes one node at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: fencepost
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: fencepost}
---
# These are not in the pods' template, so that scaling restarts no node.
apiVersion: v1
kind: ConfigMap
metadata:
  name: fencepost-peers
data:
  FENCEPOST_PEERS: http://fencepost-0.fencepost-nodes:7001,http://fencepost-1.fencepost-nodes:7001,http://fencepost-2.fencepost-nodes:7001
  FENCEPOST_EXPECT: "3"
---
# Where the nodes find each other, also before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: fencepost-nodes
  labels: {app: fencepost-nodes}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: fencepost}
  ports:
    - {name: http, port: 7001}
    - {name: raft, port: 7101}
---
# Where clients find a node that is ready.
apiVersion: v1
kind: Service
metadata:
  name: fencepost
spec:
  selector: {app: fencepost}
  ports:
    - {name: http, port: 7001}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: fencepost
spec:
  serviceName: fencepost-nodes
  replicas: 3
  podManagementPolicy: Parallel # a node is ready when it has found the others
  minReadySeconds: 10 # an upgrade goes on when the node has caught up
  selector:
    matchLabels: {app: fencepost}
  template:
    metadata:
      labels:
        app: fencepost
    spec:
      terminationGracePeriodSeconds: 30
      affinity:
        podAntiAffinity: # a machine with two of three voters would take the majority down with it
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: fencepost}}}
      topologySpreadConstraints:
        - {topologyKey: topology.kubernetes.io/zone, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {app: fencepost}}}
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
        - name: fencepost
          image: fencepost:0.14.0
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          args:
            - server
            - --name=$(POD_NAME)
            - --data-dir=/data
            - --http-addr=0.0.0.0:7001
            - --raft-addr=0.0.0.0:7101
            - --advertise-http=$(POD_NAME).fencepost-nodes:7001
            - --advertise-raft=$(POD_NAME).fencepost-nodes:7101
            - --auth-file=/etc/fencepost/auth.yaml
            - --log-json
          envFrom:
            - configMapRef: {name: fencepost-peers}
            - configMapRef: {name: fencepost-formed, optional: true} # once it exists, empty nodes form no new cluster
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            # The rest is for commands that 'kubectl exec' runs.
            - {name: FENCEPOST_ENDPOINTS, value: "http://$(POD_NAME).fencepost-nodes:7001"}
            - {name: FENCEPOST_AUTH_TOKEN_FILE, value: /run/fencepost/token}
            - {name: TMPDIR, value: /data}
          ports:
            - {name: http, containerPort: 7001}
            - {name: raft, containerPort: 7101}
          startupProbe: # a node checks all its data before it answers
            httpGet: {path: /livez, port: http}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 120
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
            timeoutSeconds: 3
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 500m
              memory: 1Gi
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: auth, mountPath: /etc/fencepost, readOnly: true}
            - {name: token, mountPath: /run/fencepost, readOnly: true}
      volumes:
        - {name: auth, secret: {secretName: "fencepost", defaultMode: 0440}}
        - {name: token, secret: {secretName: fencepost-admin, defaultMode: 0440, optional: true}}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 10Gi}}
