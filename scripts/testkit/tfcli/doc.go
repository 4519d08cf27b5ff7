// Package tfcli runs Terraform or OpenTofu with its state in a test's cluster.
package tfcli
