# Flags of `fencepost server` on host n1. The command line and FENCEPOST_… variables override them.
# 'fencepost init' writes a file to replace this one, with TLS and permissions: docs/operations/install.md
server:
  name: n1
  http-addr: 10.0.0.1:7001
  raft-addr: 10.0.0.1:7101
  peers: [http://10.0.0.1:7001, http://10.0.0.2:7001, http://10.0.0.3:7001]
  expect: 3
  # join-only: true # set this once the cluster has formed, so that empty nodes form no second one
  log-json: true
  auth-file: /etc/fencepost/auth.yaml # who may use the cluster: docs/operations/security.md
# TLS with your own CA (docs/operations/tls.md); --peers are https then:
#  tls-client-ca: /etc/fencepost/api-ca.crt
#  raft-tls-cert: /etc/fencepost/raft-n1.crt
#  raft-tls-key: /etc/fencepost/raft-n1.key
#  raft-tls-ca: /etc/fencepost/raft-ca.crt
# tls-cert: /etc/fencepost/api-n1.crt
# tls-key: /etc/fencepost/api-n1.key
# tls-ca: /etc/fencepost/api-ca.crt
