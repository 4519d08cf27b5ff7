// Package deployfiles checks the files in deploy/ as part of 'make test'. It starts nodes with the
// commands of the Compose and Kubernetes files, and has systemd and Prometheus check their files.
// Package deployments, beside it, uses the real Compose and Kubernetes.
package deployfiles
