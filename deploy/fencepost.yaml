# Flags of `fencepost server` on host n1. The command line and FENCEPOST_… variables override them.
# 'fencepost init' writes a file to replace this one, with certificates and permissions: docs/operations/install.md
# To make the certificates yourself, see "Your own CA" in docs/operations/tls.md.
tls-cert: /etc/fencepost/api-n1.crt
tls-key: /etc/fencepost/api-n1.key
tls-ca: /etc/fencepost/api-ca.crt
server:
  name: n1
  http-addr: 10.0.0.1:7001
  raft-addr: 10.0.0.1:7101
  peers: [https://10.0.0.1:7001, https://10.0.0.2:7001, https://10.0.0.3:7001]
  expect: 3
  # join-only: true # set this once the cluster has formed, so that empty nodes form no second one
  log-json: true
  auth-file: /etc/fencepost/auth.yaml # who may use the cluster: docs/operations/security.md
  raft-tls-cert: /etc/fencepost/raft-n1.crt
  raft-tls-key: /etc/fencepost/raft-n1.key
  raft-tls-ca: /etc/fencepost/raft-ca.crt
  # tls-client-ca: /etc/fencepost/api-ca.crt # set this if every client must have a certificate, too
