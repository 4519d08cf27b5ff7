// Package copies tells a member from copies of it, and finds members that have moved to other addresses.
//
//   - A copy is a process that runs on a copied data directory, and so has a member's id. Two processes with the
//     same id are twins. The speaker is the one that the other nodes treat as the member.
//   - A probe asks the process at a Raft address to describe itself.
//   - A recorded address is the one in Raft's configuration, or in the member's record. A route is another address at
//     which a member was found, and which the transport uses instead.
//
// A variable named mb is this node's running Raft. The files are:
//
//	probes.go    asking a process to describe itself
//	guard.go     keeping this node out of elections if it is a copy
//	clones.go    detecting a copy that advertises the same addresses as its original
//	locate.go    which process speaks for a member
//	monitor.go   the probes and searches of the peer monitor
//	moves.go     what a member must prove before its new addresses are recorded
//	notices.go   short-lived warnings about members, for the status
package copies
