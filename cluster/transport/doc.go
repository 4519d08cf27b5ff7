// Package transport is Raft's way to the other nodes.
//
// Open makes the Connections of a cluster's members. Only they get through to Raft:
//
//	connections.go who may connect
//	tls.go         a connection begins with TLS, if the cluster uses it
//	greetings.go   then comes the cluster's id
//	secret.go      then both sides prove that they know the secret
//	rotation.go    open connections follow a change of the secret
//	pools.go       outgoing connections, which are dropped if they lead to the wrong node
//
// New puts a Transport between Raft and these Connections, or the network of a simulation. It
// changes what hashicorp/raft sends and takes where that alone would be unsafe or slow.
//
// # Sending
//
// A request passes these layers from top to bottom, and its answer from bottom to top:
//
//	pipeline.go    appends to a distant follower overlap
//	deposed.go     a leader that has stepped down, or is about to, sends nothing
//	transport.go   Transport splits large appends, and retries without Raft's backoff
//	candidacy.go   which votes this node's election waits for
//	votes.go       voteRetrier: a vote may take longer than the network's timeout
//	transport.go   commitLimiter announces only commits that are on a majority's disks
//	terms.go       termLimiter refuses answers of absurd terms
//	copies.go      the answer of a copy of a member's data decides nothing
//	routes.go      router sends to where a member is now, and counts only its own answers
//
// Beside these layers:
//
//	followers.go   how far each follower is
//	quorum.go      which answers confirm that this node still leads
//	confirm.go     extra heartbeats, which ask for such answers
//	notes.go       what both directions add to a header's address
//
// # Receiving
//
// The function receive in receiver.go lists the steps of every incoming message. In their order, they use:
//
//	terms.go       requests of absurd terms are refused
//	deposed.go     so is what a deposed leader has read from its successor's log
//	routes.go      where a candidate says it is
//	probes.go      which process has an id, and may take part in elections
//	order.go       overlapping appends are put in order
//	coalesce.go    those that have waited share a flush
//	candidacy.go   a candidate that waits for a vote gives no pre-vote
//	commits.go     how far this node is behind its leader
//	late.go        snapshots and calls for an election that are no longer current
//	snapshots.go   a snapshot whose sender has stopped is given up
//	rewrite.go     appends and vote requests that the library would refuse for ever
//	copies.go      a copy marks its answers
//	overlaps.go    overlapping appends don't queue up before a slow disk
package transport
