apiVersion: v2
name: fencepost
description: A Raft-replicated lock service with fencing tokens. See docs/operations/kubernetes.md.
version: 0.14.0
appVersion: 0.14.0
