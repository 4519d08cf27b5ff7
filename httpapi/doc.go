// Package httpapi serves fencepost's HTTP API for one node.
//
// New creates the http.Handler for a Node, which package cluster provides, and NewServer creates the http.Server to
// run it in. The API's contract is /v1/openapi.json. Package wire defines its JSON bodies.
//
// This package and those below it are internal to the server, and may change in any release. The exceptions are the
// types and constants of wire that package client re-exports.
//
// # What it decides
//
// The package validates requests, so that a malformed or oversized one costs the cluster nothing (P15). It turns the
// state machine's outcomes into answers, and keeps those honest (P10): a refusal means that nothing was changed, 503
// that the request was definitely not accepted, and 504 that the outcome is unknown. Only the state machine decides
// whether a lease is granted or a write is applied. P1 to P17 are the promises in docs/reference/promises.md.
//
// # Paths
//
// The names of leases and keys are taken from the request line without path cleaning, so two different names never
// refer to the same record, and routing rules out no name. In a POST, the name is followed by a verb, as in
// /v1/leases/{name}/acquire. With other methods, the whole rest of the path is the name.
//
// # Where a request is answered
//
// The leader answers mutations and linearizable reads. A follower forwards them to the leader, once, or redirects the
// client if it asks for that. A follower that is cut off from the leader forwards through a peer. Stale reads,
// watches, mirrors, health checks and metrics are answered by the node that receives them.
//
// # The path of a request
//
// Handler.ServeHTTP wraps each request in an exchange (exchange.go; always named x), and finds its route in the table
// in operations.go. Handler.admit authenticates the caller and reads the body. The route's handler then decodes the
// body, calls package service, and writes the answer. If it returns an error instead, Handler.refuse writes the
// answer, or, for a *service.NotLeaderError, ServeHTTP forwards the request.
//
// Most handlers pass two arguments to package service: x.caller, which says who sent the request, and x.attempt(),
// which has its time of arrival, its idempotency key, and whether this node leads. They get back a result with a Value
// and a Meta. Meta is what goes into the answer's headers, such as the log index; x.applyMeta puts it there. respond
// does that, too, and then sends the Value as JSON, or returns the operation's error.
//
// # Words
//
// A "document" is a JSON body, and a "problem" is the document of an error (wire.Problem). A "plain request" is an
// ordinary HTTP request, as opposed to one on a stream or a trunk.
//
// Admission control bounds how many requests run at once. Each running request has an "admission slot", and a large
// body or answer also needs a share of a "memory budget". A request's admission.Ticket (x.ticket) tracks both. It has
// nothing to do with a waiter's ticket in the queue for a lease. Long work calls Step or Item of an admission.LowTurn
// (x.w.low), which yields the processor, so that Raft's heartbeats are not delayed.
//
// # Packages under internal
//
//	service     the operations, with validation, permissions, retries and outcomes
//	terraform   Terraform's protocol, on top of service
//	past        queries of the history of leases and of refused writes
//	admission   admission control: slots, memory budgets and rate limits
//	forward     forwarding a request to the leader
//	trunk       the connections that forwarded requests share
//	multiplex   many operations on one connection, for streams and trunks
//	document    reading and writing JSON
//	problem     problems as Go errors
//	connection  a request's connection, and the limit on open connections
//	apidocs     the texts and the generator of the API's documentation
package httpapi
