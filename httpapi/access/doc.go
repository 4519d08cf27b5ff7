// Package access reads and edits the permissions file, which says who may do what in a cluster, and answers questions
// about it. A Policy is the parsed content of that file. A Source is the current Policy of a running node, which it
// reloads when the file changes.
//
// A principal is a named person or program. It authenticates with an auth token or a client certificate, and is
// allowed actions on the leases and keys whose names begin with given prefixes. In this package, "token" always means
// an auth token, never a fencing token. Nodes authenticate to each other by signing their requests with the node
// secret, which is in the same file. To rotate a token or the node secret is to replace it in two steps, between
// which both the old and the new one are accepted.
//
// The file is YAML:
//
//	node_secret: ...
//	principals:
//	  payroll:
//	    token_sha256: ...
//	    acquire: [payroll]
//	    write: [salary/]
//
// Where to find what:
//
//	policy.go, tokens.go                  validation, and looking up principals and permissions
//	nodes.go, secrets.go                  signatures between nodes, and their secrets
//	file.go                               loading and reloading the file
//	decoder.go, prefixes.go, expiry.go    decoding its YAML
//	fields.go, warnings.go                errors and warnings about it, with line numbers
//	save.go, rewrite.go                   editing it
package access
