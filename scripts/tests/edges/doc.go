// Package edges tests the program with what surrounds it in production: nginx, DNS, packet filters,
// and the recipes for cron, systemd and Kubernetes. Most tests need root, for their network namespaces.
// 'make edges' runs them.
package edges
