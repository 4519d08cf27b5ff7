// Package httpapi serves fencepost's HTTP API for one node.
//
// New makes an http.Handler of a Node, which package cluster provides; NewServer
// makes the http.Server to run it in. The contract is /v1/openapi.json, the JSON
// documents are those of package wire.
//
// # What it decides
//
// It checks the form of requests, so that what is malformed or too large costs
// the cluster nothing (P15), turns outcomes into answers, and sees to it that
// they are honest (P10): a refusal means that nothing was changed, 503 that
// surely nothing was accepted, and everything that is not sure is 504. What is
// granted or refused is decided by the state machine, never here.
//
// # Paths
//
// Names are taken from the request line as they are, and never cleaned. So two different
// names are always two different records, and every name is possible.
// Behind a name, a POST has a verb. Other methods have none: there, all of it is the name.
//
// # Where a request is answered
//
// The leader answers mutations and linearizable reads. A follower forwards them
// to it, once, or redirects if it is asked to (forward.go). One that is cut off from the
// leader finds a way through its peers (detour.go). Stale reads, watches,
// health and metrics are answered where they arrive.
//
// # Files
//
//	handler.go   what it needs of a node; a request from start to end
//	operations.go
//	             every call: its path, what answers it, and its description
//	routes.go    finding the call of a request
//	exchange.go  one request and its answer
//	problem.go   answers that are no success
//	outcome.go   what an entry decided, as an answer
//	leases.go    acquire, renew, release; leaseread.go reading them
//	keys.go      put, delete, fence; keyread.go reading them; txn.go many at once
//	terraform.go Terraform's backend "http": locks, and states in parts
//	watch.go     what a watch asks for, and its stream; event.go one event on it
//	members.go   the cluster's status, and joining it; membership.go leaving it
//	permission.go
//	             who may do what (package access); audit.go what is logged of it
//	snapshot.go  backups
//	origins.go   which web pages may ask; page.go our own (package ui)
//	ops.go       health and the API's description
//	admission.go how many requests are at work at a time
//	clients.go   what one client may take of all that
//	transfers.go how much memory large bodies and answers take
//	forward.go   followers; underway.go what they have forwarded
//	detour.go    finding the leader without Raft, with detourprobes.go; forwardhop.go where a request goes next
//	serverkey.go the Idempotency-Key of a request that has none; forwardupload.go backups on their way to the leader
//	names.go, headers.go, query.go, body.go, limits.go
//	             reading requests
//	document.go  reading and writing JSON; encode.go writing it fast
//	metrics.go   what is measured; collector.go what the state tells
//	server.go    the http.Server; connections.go how many it serves
package httpapi
