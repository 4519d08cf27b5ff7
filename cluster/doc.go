// Package cluster is a fencepost node: the state machine of package fsm on
// hashicorp/raft, with everything around it that the promises need.
//
// # What a caller sees
//
// A proposal ends in one of three ways, which are never mixed (P10): an
// outcome, which an entry decided and a quorum has on disk; an error that says
// that surely nothing was applied (ErrNoLeader, ErrShuttingDown, ErrOverloaded,
// *QuotaError); or ErrOutcomeUnknown. A read is linearizable unless it asks to
// be stale. Only the leader takes proposals and linearizable reads; forwarding
// is the HTTP layer's work.
//
// # Time
//
// The leader's clock is what it was at the last commit, plus the time since, but
// two seconds at the most (internal/clock). So the
// clock stands still while nothing can commit, and between leaders: a holder
// whose renewals could not get through loses nothing by it (P7, P8).
//
// # Files
//
// A node's life:
//
//	config.go      settings, their defaults and what they must satisfy; resolve.go waits for its addresses to resolve
//	node.go        wire the parts, open, serve, close; lifecycle.go who the node is, and how far it has come
//	standins.go       what Raft stands on: disk and network, or what a simulation has instead
//	compaction.go  snapshots, and how much of the log stays behind them
//	yieldunfit.go     when a node should not lead (its disk is full, a certificate expires), and gives way
//	slowdisk.go    reporting a slow disk, and committing without it
//	timeouts.go    the default timeout, and those that follow from it
//	status.go      what a node knows of itself and of the others; metrics.go what it tells Prometheus
//	raftevents.go    logs members that answer again, and counts changes of leader
//
// Members:
//
//	formation.go   finding a cluster, or making one; registration.go keeps this node's record up to date
//	members.go     who is in the cluster; joining it; promotion
//	memberlists.go finds a node whose member list differs from the leader's
//	peers.go       what the peer monitor (internal/peers) gets from a node; noleader.go why there is no leader
//	moves.go       what a member must prove before its new addresses are recorded
//	locate.go      which process speaks for a member; probes.go what a probe tells of one
//	copies.go      a copy of a member's data stays out of elections; clones.go finds a clone with the same addresses
//	addresses.go   a leader that nobody reaches hands over; notices.go what the status says of a member
//	remove.go      leaving it, and how a node finds out
//	transfer.go    handing leadership over
//	yieldstall.go       a leader that cannot commit resigns
//	upgrade.go     which commands all members understand
//
// Requests:
//
//	requests.go    acquire, renew, release, cancel and write
//	propose.go     a command on its way through the log
//	quota.go       what the leader refuses because the cluster is full, and how it counts memory
//	limits.go      each limit, its use and its way out; what a node reports of limits and files
//	reads.go       linearizable and stale reads
//	leadership.go  whether this node leads; leader.go what it does then
//	watch.go       watchers of events (package feed)
//	restore.go     taking a backup, and putting one in the place of what is served; restoreroom.go whether it fits
package cluster
