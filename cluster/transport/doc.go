// Package transport is Raft's way to the other nodes.
//
// Open makes the Connections of a cluster's members. Only they get through to Raft: each
// connection begins with TLS, if the cluster uses it (tls.go), and with the cluster's id
// (greetings.go).
//
// New puts a Transport between Raft and these Connections, or the network of a simulation. It
// changes what hashicorp/raft sends and takes where that alone would be unsafe or slow:
//
//	connections.go who may connect; secret.go how both sides prove that they know the secret
//	rotation.go    open connections follow a change of the secret
//	terms.go       messages of absurd terms are refused
//	routes.go      messages go to where a member is now, and only its own answers count
//	heartbeats.go  which heartbeats may overtake other messages
//	transport.go   commits are announced only once the leader has them on its disk, and nodes that
//	               come back are sent at once what they lack; followers.go how far each of them is
//	deposed.go     a leader that has stepped down, or is about to, sends nothing
//	pipeline.go    when appends to a follower overlap; overlaps.go how the follower takes them
//	quorum.go      which answers confirm that this node still leads; confirm.go asks for them
//	commits.go     how far this node is behind its leader
//	votes.go       a vote may take longer than the network's timeout
//	pools.go       outgoing connections, which are dropped if they lead to the wrong node
//	incoming.go    appends and vote requests that the library would refuse for ever
//	late.go        snapshots and calls for an election that are no longer current
//	snapshots.go   a snapshot whose sender has stopped is given up
package transport
