apiVersion: v2
name: fencepost
description: A Raft-replicated lock service with fencing tokens. See docs/operations/kubernetes.md.
version: 0.12.0
appVersion: 0.12.0
