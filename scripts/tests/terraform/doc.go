// Package terraform tests the state backend with the real Terraform and OpenTofu.
// 'make integrations' runs it.
package terraform
