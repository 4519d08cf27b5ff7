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
//	config.go            settings, their defaults and what they must satisfy
//	timeouts.go          the default timeout, and those that follow from it
//	raftconfig.go        the settings that Raft is given
//	node.go              wire the parts, open, serve, close
//	lifecycle.go         who the node is, and how far it has come
//	resolve.go           waiting for its own addresses to resolve
//	standins.go          what a simulation has in place of disk, network and clock
//	compaction.go        snapshots, and how much of the log stays behind them
//	slowdisk.go          reporting a slow disk, committing without it, and retrying a full one
//	lostfiles.go         reporting files that were deleted under it
//
// Leading:
//
//	leadership.go        whether this node leads
//	leader.go            what it does then
//	transfer.go          handing leadership over, on request or by the rule
//	yieldstall.go        a leader that cannot commit resigns
//	leadrule.go          who should give way, may stand and may take over, and why
//	eligibility.go       the facts for that rule, and the last failure of this node
//	rafthooks.go         where Raft asks that rule, and tells of wins and failures
//
// Members:
//
//	formation.go         finding a cluster, or making one
//	registration.go      keeping this node's record up to date
//	members.go           who is in the cluster; joining it; promotion
//	remove.go            leaving it, and how a node finds out
//	replaced.go          stopping when a recovery has replaced the cluster
//	memberlists.go       finding a node whose member list differs from the leader's
//	peers.go             what the peer monitor (internal/peers) gets from a node
//	addresses.go         what is wrong with this node's own addresses
//	moves.go             what a member must prove before its new addresses are recorded
//	locate.go            which process speaks for a member
//	probes.go            what a probe tells of a process
//	copies.go            a copy of a member's data stays out of elections
//	clones.go            finding a copy that has the same addresses
//
// Versions:
//
//	upgrade.go           which commands all members understand
//	logformat.go         keeping out nodes that are older than the cluster's log format
//	oldnodes.go          the nodes that were refused for that
//	deprecated.go        former names
//	contextoptions.go    the former way to pass the options of a request
//
// Requests:
//
//	requests.go          acquire, renew, release, cancel and write
//	admin.go             delete by prefix, unblock, and record a backup
//	propose.go           a command on its way through the log
//	quota.go             what the leader refuses because the cluster is full, and how it counts memory
//	reads.go             linearizable and stale reads
//	watch.go             watchers of events (package feed)
//	history.go           what a node remembers of leases after their end
//	restore.go           taking a backup, and putting one in the place of what is served
//	restoreroom.go       whether a backup fits
//
// Reports:
//
//	status.go            what a node knows of itself and of the others
//	notices.go           what the status says of a member
//	noleader.go          why there is no leader
//	limits.go            each limit, its use and its way out; what a node reports of limits and files
//	metrics.go           what it tells Prometheus
package cluster
