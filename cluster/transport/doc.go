// Package transport carries Raft's messages between the nodes.
//
// Words used in this package:
//
//   - An append is an AppendEntries request. A heartbeat is an append without entries, previous entry or commit index.
//   - An exchange is one request and its answer.
//   - An overlapping append is sent while an earlier append to the same follower is still unanswered.
//   - A call for an election is a TimeoutNow request, by which a leader hands over to a follower.
//   - A copy is a process that runs on a copy of a member's data directory, and so has that member's id.
//   - A note is extra text after the address in a message's header.
//   - A probe asks which process is at an address, without affecting Raft.
//
// Open returns the Connections between a cluster's members. Nobody else gets through to Raft:
//
//	connections.go who may connect
//	tls.go         a connection begins with TLS, if the cluster uses it
//	greetings.go   then the dialling node sends the cluster's id
//	secret.go      then both sides prove that they know the secret
//	rotation.go    open connections follow a change of the secret
//	pools.go       outgoing connections, which are dropped if they lead to the wrong node
//	eager.go       messages are read in time, even while clients flood the node
//
// New puts a Transport between Raft and these Connections, or the network of a simulation. It changes what
// hashicorp/raft sends and receives, wherever the library alone would be unsafe or slow.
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
// In addition to these layers:
//
//	followers.go   each follower's progress and health, as the leader sees them
//	quorum.go      which answers confirm that this node still leads
//	confirm.go     extra heartbeats, which ask for such answers
//	notes.go       the notes in the headers of requests and answers
//
// # Receiving
//
// The function receive in receiver.go lists the steps of every incoming message. In their order, they use:
//
//	terms.go       requests of absurd terms are refused
//	deposed.go     so are entries that a deposed leader has read from its successor's log
//	routes.go      the address that a candidate gives is recorded
//	probes.go      probes are answered, and copies are kept out of elections
//	order.go       overlapping appends are put in order
//	coalesce.go    appends that had to wait are merged, and share a flush
//	candidacy.go   a candidate that waits for a vote grants no pre-vote
//	commits.go     how far this node is behind its leader
//	late.go        outdated snapshots and calls for an election don't reach Raft
//	snapshots.go   a snapshot whose sender has stopped times out
//	rewrite.go     appends and vote requests that the library would refuse for ever are rewritten
//	copies.go      a copy marks its answers
//	overlaps.go    overlapping appends don't queue up before a slow disk
package transport
