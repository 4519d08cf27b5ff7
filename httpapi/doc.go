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
// to it, once, or redirects if it is asked to. One that is cut off from the
// leader finds a way through its peers. Stale reads, watches,
// health and metrics are answered where they arrive.
//
// # Parts
//
// This package has the routes (operations.go), authentication, decoding and rendering. Handler.admit
// does what comes before every operation, and Handler.refuse answers every error. The rest is under internal:
//
//	service     the operations, with validation, permissions, retries and outcomes
//	terraform   Terraform's protocol, on top of service
//	admission   who runs when, and how many bytes each may take
//	forward     passing a request to the leader
//	multiplex   many operations on one connection, for stream.go
//	document    reading and writing JSON
//	problem     refusals as errors
//	connection  how many connections are kept
package httpapi
