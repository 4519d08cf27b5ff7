// Package cluster is a fencepost node. It runs the state machine of package fsm on hashicorp/raft, and adds what
// the promises need beyond Raft: membership, leadership, the cluster clock, quotas and backups. P1 to P17 refer
// to docs/reference/promises.md.
//
// This package and those below it are internal to the server, and may change in any release.
//
// # What a caller sees
//
// A proposal ends in exactly one of three ways (P10):
//   - with an outcome, which an entry has decided and a majority has on disk;
//   - with an error that means that nothing was applied (ErrNoLeader, ErrShuttingDown, ErrOverloaded,
//     *QuotaError);
//   - with ErrOutcomeUnknown: the command may have been applied, or may be applied later.
//
// A read is linearizable unless the caller asks for a stale one. Only the leader accepts proposals and
// linearizable reads. Forwarding them to the leader is the job of package httpapi.
//
// A parameter named received is the time at which the request arrived at this node (see Reply.Waited). A variable
// named mb is this node's running Raft, with its store and transport (lifecycle.Member). A method that returns a
// "problem" returns a human-readable sentence for the status or the log, or "" if all is well.
//
// # Time
//
// The leader computes the cluster clock as its value at the last commit, plus the time since then, but at most
// two seconds (internal/clock). So the clock stops while nothing can commit, and between leaders. A holder whose
// renewals could not get through during such an outage loses nothing by it (P7, P8).
//
// # Words
//
//   - A node's id is its random Raft id. It belongs to the data directory, so a node whose directory was wiped
//     keeps its name, but gets a new id.
//   - The members are listed twice. Raft's configuration has their ids, Raft addresses and votes. The state has a
//     member record (fsmpb.Node) for each, with its name, addresses and version. A node registers by asking the
//     leader to write its record. A recorded address is one from either list.
//   - A route is an address at which a member was found, and which the transport uses instead of the recorded
//     one.
//   - A copy is a process that runs on a copied data directory, and so has a member's id. Two processes with the
//     same id are twins. The speaker is the one that the other nodes treat as the member (internal/copies).
//   - A probe asks the process at a Raft address to describe itself. A node's API answers a similar
//     question with a PeerStatus.
//   - A node abstains when it holds back in elections. A former leader that has failed asks for no votes for a
//     while, but still votes (internal/leadrule). A copy neither asks for votes nor gives any.
//   - A leader hands over by passing leadership to a chosen voter (transfer.go). It resigns by stopping its
//     heartbeats (yieldstall.go).
//   - A leader is ready once it has applied all entries of earlier terms (leadership.go). Node.Ready is a wider
//     check, for any node.
//   - A Tick is a command that only moves the cluster clock. An Advance also removes expired holders and old
//     records, and grants a lease to the next waiter.
//   - The gate limits how many proposals Raft has at a time, and admits them by priority (internal/gate).
//   - A remembered request is one whose outcome the state keeps, so that a retry is applied only once (P11).
//   - The log format is the version number of the commands in the log. A node understands a format if it can
//     apply its commands (upgrade.go).
//   - A public index is a Raft index plus the offset that jumps have added. The index jumps when a cluster is new,
//     restored or recovered. Clients see only public indexes.
//
// # Parts in packages
//
// These parts are packages in the folder internal. None knows the Node. Of these, each imports only those above it.
//
//	lifecycle    the node's phase, its identity, and its running Raft
//	disk         reporting a slow disk and lost files, and retrying a full disk
//	compaction   when to take Raft snapshots, and how much of the log to keep
//	quota        refusing requests when the node is full; each limit, its use and its remedy
//	restore      taking and restoring backups
//	copies       telling a member from copies of it, and finding members that have moved
//	leadrule     the leadership rule: who hands over, stands for election, or may take over
//
// # Files
//
// A node's life:
//
//	config.go            settings, their defaults and their validation
//	timeouts.go          the default timeout, and the timeouts derived from the settings
//	raftconfig.go        the configuration of the Raft library
//	node.go              wiring the parts; opening, running and closing a node
//	facts.go             what the node can work out without asking others: who leads, and how far it has caught up
//	resolve.go           waiting for the node's own host names to resolve
//	standins.go          running a node on a simulated disk, network and clock
//
// Leading:
//
//	leadership.go        whether this node is ready to lead; its cluster clock; pauses of the process
//	leader.go            the leader's work: becoming ready, and proposing Ticks and Advances
//	firstjump.go         making a new cluster's tokens begin at the wall clock
//	transfer.go          handing leadership over, on request or by the leadership rule
//	yieldstall.go        making a leader resign that cannot commit
//	faults.go            the faults that the other parts find, for the leadership rule
//
// Members:
//
//	formation.go         finding or forming a cluster; PeerStatus; asking to join
//	registration.go      keeping this node's member record up to date
//	members.go           admitting, promoting and listing members
//	founders.go          protecting the names of the first members until they have registered
//	remove.go            removing a member, and how the removed node finds out
//	replaced.go          stopping when a recovery has replaced the cluster
//	memberlists.go       finding a node whose member list differs from the leader's
//	peers.go             asking other nodes for their status; callbacks for the peer monitor (internal/peers)
//
// Versions:
//
//	upgrade.go           which commands all members understand
//	logformat.go         keeping out nodes that are older than the cluster's log format
//	oldnodes.go          refusing to start beside an old node; reporting the nodes that were refused as too old
//
// Requests:
//
//	requests.go          acquire, renew, release, cancel and write
//	admin.go             delete by prefix, unblock, and record a backup
//	propose.go           taking a command through the Raft log
//	reads.go             linearizable and stale reads
//	watch.go             watchers of events, and mirrors (packages feed and mirror)
//	history.go           the history of past holders and refused writes
//	backups.go           taking and restoring backups
//
// Reports:
//
//	status.go            the node's status and readiness
//	noleader.go          explaining why there is no leader
//	condition.go         reporting the use of each limit, and the reloaded files
//	metrics.go           Prometheus metrics
package cluster
