// Package access says who may do what: principals, their tokens or certificates, and their
// permissions, from one file (file.go). policy.go and tokens.go decide. nodes.go lets nodes prove to
// each other that a request is theirs, with the secrets of secrets.go.
package access
