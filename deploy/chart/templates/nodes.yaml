{{- $name := include "fencepost.name" . }}
{{- $domain := include "fencepost.domain" . }}
{{- $tls := .Values.tls.enabled }}
{{- $probePort := ternary "probes" "http" $tls }}
# These are not in the pods' template, so that scaling restarts no node.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-peers
data:
  FENCEPOST_PEERS: {{ include "fencepost.urls" (list . .Values.replicas) }}
  FENCEPOST_EXPECT: {{ quote .Values.replicas }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ .Values.replicas }}
  podManagementPolicy: Parallel # a node is ready when it has found the others
  minReadySeconds: 10 # an upgrade goes on when the node has caught up
  selector:
    matchLabels: {app: {{ $name }}}
  template:
    metadata:
      {{- include "fencepost.podMetadata" (list .) | nindent 6 }}
    spec:
      terminationGracePeriodSeconds: 30
      affinity:
        podAntiAffinity: # a machine with two of three voters would take the majority down with it
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: {{ $name }}}}}
      topologySpreadConstraints:
        - {topologyKey: topology.kubernetes.io/zone, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {app: {{ $name }}}}}
      {{- include "fencepost.pod" . | nindent 6 }}
      containers:
        - name: fencepost
          {{- include "fencepost.container" . | nindent 10 }}
          args:
            - server
            - --name=$(POD_NAME)
            - --data-dir=/data
            - --http-addr=0.0.0.0:7001
            - --raft-addr=0.0.0.0:7101
            - --advertise-http=$(POD_NAME).{{ $domain }}:7001
            - --advertise-raft=$(POD_NAME).{{ $domain }}:7101
            - --auth-file=/etc/fencepost/auth.yaml
            - --log-json
            {{- if $tls }}
            - --probe-addr=0.0.0.0:7201
            - --raft-tls-ca=/run/tls/ca.crt
            - --raft-tls-cert=/run/tls/tls.crt
            - --raft-tls-key=/run/tls/tls.key
            {{- end }}
            {{- if .Values.tls.requireClientCertificates }}
            - --tls-client-ca=/run/tls/ca.crt
            {{- end }}
            {{- range .Values.extraArgs }}
            - {{ replace "$" "$$" . | quote }}
            {{- end }}
          envFrom:
            - configMapRef: {name: {{ $name }}-peers}
            - configMapRef: {name: {{ $name }}-formed, optional: true} # once it exists, empty nodes form no new cluster
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            {{- if $tls }}
            {{- include "fencepost.certificateEnv" . | nindent 12 }}
            {{- end }}
            # The rest is for commands that 'kubectl exec' runs.
            - {name: FENCEPOST_ENDPOINTS, value: "{{ include "fencepost.scheme" . }}://$(POD_NAME).{{ $domain }}:7001"}
            - {name: FENCEPOST_AUTH_TOKEN_FILE, value: /run/fencepost/token}
            - {name: TMPDIR, value: /data}
          ports:
            - {name: http, containerPort: 7001}
            - {name: raft, containerPort: 7101}
            {{- if $tls }}
            - {name: probes, containerPort: 7201}
            {{- end }}
          startupProbe: # a node checks all its data before it answers
            httpGet: {path: /livez, port: {{ $probePort }}}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 120
          livenessProbe:
            httpGet: {path: /livez, port: {{ $probePort }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: {{ $probePort }}}
            periodSeconds: 5
            timeoutSeconds: 3
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: auth, mountPath: /etc/fencepost, readOnly: true}
            {{- include "fencepost.credentialMounts" . | nindent 12 }}
      volumes:
        - {name: auth, secret: {secretName: {{ include "fencepost.authSecret" . | quote }}, defaultMode: 0440}}
        - {name: token, secret: {secretName: {{ $name }}-admin, defaultMode: 0440, optional: true}}
        {{- if $tls }}
        - {name: tls, secret: {secretName: {{ include "fencepost.tlsSecret" . | quote }}, defaultMode: 0440}}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        {{- include "fencepost.claim" .Values.storage | nindent 8 }}
---
# Where the nodes find each other, also before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels: {app: {{ $name }}-nodes}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: {{ $name }}}
  ports:
    - {name: http, port: 7001}
    - {name: raft, port: 7101}
---
# Where clients find a node that is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
spec:
  selector: {app: {{ $name }}}
  ports:
    - {name: http, port: 7001}
---
# Whoever drains machines takes one node at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: {{ $name }}}
