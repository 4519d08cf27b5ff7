package wire

// Cluster is the answer to GET /v1/cluster.
type Cluster struct {
	// The id of the cluster. Empty: the node is not a member of a cluster yet.
	ClusterID string `json:"cluster_id"`
	// Name of the node that leads; empty: unknown.
	Leader string `json:"leader"`
	// The Raft term, which grows with each election.
	Term uint64 `json:"term"`
	// The index of the last entry that the answering node has applied.
	Index uint64 `json:"index"`
	// The cluster clock.
	ClockMS uint64 `json:"clock_ms"`
	// Tokens at or below it are refused on every key.
	Floor uint64 `json:"floor"`
	// The members of the cluster.
	Nodes []Node `json:"nodes"`
	// The lease that keeps the cluster from forgetting deleted keys. Absent if there is none.
	FloorLease *FloorLease `json:"floor_lease,omitzero"`
	// The cluster no longer has the node that answers, so nothing else here is current.
	Removed bool `json:"removed,omitzero"`
	// The id of the cluster that a recovery has put in the place of this one. The node that answers has stopped serving.
	ReplacedBy string `json:"replaced_by,omitzero"`
	// The limits of each node that answers.
	Limits []Limit `json:"limits,omitzero"`
	// Files that a node could not reload. Absent if all nodes that answer use their files as they are on disk.
	RejectedFiles []RejectedFile `json:"rejected_files,omitzero"`
	// For people: what is wrong, and what to do. Examples are a copy of a node, a wrong address, a certificate that is about to expire, or why no leader is elected.
	Problems []string `json:"problems,omitzero"`
	// For people: what is worth knowing, though the cluster works. Examples are names that are blocked since a restore, or an old backup.
	Notes []string `json:"notes,omitzero"`
}

// Limit is how much of one limit a node uses.
type Limit struct {
	// The name of the node.
	Node string `json:"node"`
	// The server flag that sets it, such as max-leases. For one principal's share, " per principal" follows.
	// terraform-state is no flag, but the size of the largest state.
	Name string `json:"name"`
	// What is counted, such as bytes or leases.
	Unit string `json:"unit"`
	// How much is in use, counted in unit.
	Used uint64 `json:"used"`
	// Where refusals begin. For memory-limit, that is 60% of the flag.
	Max uint64 `json:"max"`
	// The limit is reached, or has just refused a request.
	Full bool `json:"full"`
	// The lease, principal or client that uses this much, if each has the limit. Only for admins.
	By string `json:"by,omitzero"`
	// What to do, for people. Present if the limit is full, or 80% of it is used; with large Terraform states, earlier.
	Remedy string `json:"remedy,omitzero"`
}

// RejectedFile is a file that a node cannot reload. The node keeps the last good version.
type RejectedFile struct {
	// The name of the node.
	Node string `json:"node"`
	// What the file is for: permissions, or the TLS of http or raft.
	Use string `json:"use"`
	// For people. Only for admins.
	Reason string `json:"reason,omitzero"`
}

// Caller is the answer to GET /v1/whoami. Names are allowed by what they begin with: "" is all of them.
type Caller struct {
	// The name under which the caller is authenticated. Empty: nobody has to authenticate, and everybody may do everything.
	Principal string `json:"principal"`
	// Prefixes of the leases and keys that it may read and list.
	Read []string `json:"read"`
	// Prefixes of the leases that it may acquire.
	Acquire []string `json:"acquire"`
	// Prefixes of the keys that it may change.
	Write []string `json:"write"`
	// Prefixes of the leases and keys that it may watch.
	Watch []string `json:"watch"`
	// It may manage the cluster, and release anybody's lease. That includes none of the four permissions above.
	Admin bool `json:"admin"`
	// It may take backups, even if it is no admin.
	Backup bool `json:"backup,omitempty"`
	// When the bearer token of this request expires, in RFC 3339. Absent: never.
	TokenExpires string `json:"token_expires,omitempty"`
	// The bearer token of this request is the old one of a rotation, and is going to be dropped.
	OldToken bool `json:"old_token,omitempty"`
}

// FloorLease is the live lease with the oldest token. It keeps the floor from rising, so that watermarks of
// deleted keys stay, which count against the data quota.
type FloorLease struct {
	// The name of the lease.
	Name string `json:"name"`
	// Its oldest live token.
	Token uint64 `json:"token" jsonschema:"minimum=1"`
	// At least this many watermarks of deleted keys are kept because of it.
	Watermarks int `json:"watermarks"`
}

// Roles of a Node.
const (
	RoleVoter    = "voter"
	RoleNonvoter = "nonvoter"
)

// Node is a member of the cluster.
type Node struct {
	// The name of the node.
	Name string `json:"name"`
	// Raft id, made with the data directory.
	ID string `json:"id"`
	// Where the other nodes send it Raft's messages, as host:port.
	RaftAddr string `json:"raft_addr"`
	// Where it serves this API, as host:port.
	HTTPAddr string `json:"http_addr"`
	// Only voters elect the leader, and count towards a majority.
	Role string `json:"role" enum:"Role"`
	// True if it is the leader.
	Leader bool `json:"leader"`
	// It is up, and has caught up with the leader.
	Healthy bool `json:"healthy"`
	// The index of the last entry that it has applied. 0: unknown.
	AppliedIndex uint64 `json:"applied_index"`
	// How long ago it heard from the leader.
	LastContactMS uint64 `json:"last_contact_ms"`
	// The version of fencepost that it last reported.
	Version string `json:"version"`
	// Equal on all nodes that use the same permissions. Absent if it is not known, or if there are none.
	Permissions string `json:"permissions,omitempty"`
}

// JoinRequest is the body of POST /v1/cluster/members. Joining again corrects the record, so it
// may be repeated freely.
type JoinRequest struct {
	// The name of the node that joins.
	Name string `json:"name" jsonschema:"minLength=1"`
	// Raft id, made with the data directory.
	ID string `json:"id" jsonschema:"minLength=1"`
	// As host:port.
	RaftAddr string `json:"raft_addr"`
	// As host:port.
	HTTPAddr string `json:"http_addr"`
	// Whether it is to vote.
	Voter bool `json:"voter" jsonschema:"default=true"`
	// The version of fencepost that it runs.
	Version string `json:"version,omitzero"`
	// Highest command version that it can apply.
	Understands uint32 `json:"understands,omitzero"`
	// The cluster that it takes itself to be of; another one's member is refused.
	ClusterID string `json:"cluster_id,omitzero"`
	// It has been a member before. It is not made one again: refused as removed if it is none any more.
	Member bool `json:"member,omitzero"`
}

// MemberRemoved is the answer to DELETE /v1/cluster/members/{name}.
type MemberRemoved struct {
	// Always true.
	Removed bool `json:"removed"`
	// The name of the node that was removed.
	Name string `json:"name"`
}

// TransferRequest is the body of POST /v1/cluster/transfer.
type TransferRequest struct {
	// Name of a member; without it, the voter whose log is most up to date.
	To string `json:"to,omitzero" jsonschema:"minLength=1"`
}

// Transferred is the answer to a transfer.
type Transferred struct {
	// Name of the node that leads now.
	Leader string `json:"leader"`
}

// Joined is the answer to a join.
type Joined struct {
	// Always true.
	Joined bool `json:"joined"`
}

// GET /v1/cluster with this header and value (RFC 7240) lists the members without asking them how they are.
const (
	HeaderPrefer  = "Prefer"
	PreferMinimal = "return=minimal"
)
