package wire

// Cluster is the answer to GET /v1/cluster.
type Cluster struct {
	// The id of the cluster. Empty: the node is not a member of a cluster yet.
	ClusterID string `json:"cluster_id"`
	// The name of the leader. Empty if it is unknown.
	Leader string `json:"leader"`
	// The Raft term, which grows with each election.
	Term uint64 `json:"term"`
	// The index of the last entry that the answering node has applied.
	Index uint64 `json:"index"`
	// The cluster clock, in milliseconds.
	ClockMS uint64 `json:"clock_ms"`
	// Fencing tokens at or below the floor are refused for every key.
	Floor uint64 `json:"floor"`
	// The members of the cluster.
	Nodes []Node `json:"nodes"`
	// The lease that keeps the cluster from forgetting deleted keys. Absent if there is none.
	FloorLease *FloorLease `json:"floor_lease,omitzero"`
	// True if the answering node was removed from the cluster. The other fields are then outdated.
	Removed bool `json:"removed,omitzero"`
	// If a recovery has replaced this cluster, the id of the new cluster. The answering node has then stopped
	// serving.
	ReplacedBy string `json:"replaced_by,omitzero"`
	// The usage of limits, for each node that could be reached.
	Limits []Limit `json:"limits,omitzero"`
	// Files that a node could not reload. Absent if all nodes that could be reached use their files as they are on
	// disk.
	RejectedFiles []RejectedFile `json:"rejected_files,omitzero"`
	// Human-readable: what is wrong, and what to do. Examples are a copy of a node, a wrong address, a certificate that is about to expire, or why no leader is elected.
	Problems []string `json:"problems,omitzero"`
	// Human-readable: what is worth knowing, although the cluster works. Examples are names that are blocked since a restore, or an old backup.
	Notes []string `json:"notes,omitzero"`
}

// Limit is how much of one limit a node uses.
type Limit struct {
	// The name of the node.
	Node string `json:"node"`
	// The server flag that sets the limit, such as max-leases, followed by " per principal" if it is one principal's
	// share. The name terraform-state is not a flag: that limit is on the size of the largest Terraform state.
	Name string `json:"name"`
	// What is counted, such as bytes or leases.
	Unit string `json:"unit"`
	// How much is in use, counted in unit.
	Used uint64 `json:"used"`
	// The usage at which the node begins to refuse requests. For memory-limit, that is 60% of the flag's value.
	Max uint64 `json:"max"`
	// True if the limit is reached, or has just caused a refusal.
	Full bool `json:"full"`
	// If the limit applies to each lease, principal or client separately: the one whose usage is shown. Only admins
	// get this field.
	By string `json:"by,omitzero"`
	// Human-readable advice. Present if the limit is full or 80% used, and earlier if there are large Terraform
	// states.
	Remedy string `json:"remedy,omitzero"`
}

// RejectedFile is a file that a node cannot reload. The node keeps the last good version.
type RejectedFile struct {
	// The name of the node.
	Node string `json:"node"`
	// What the file is for: the permissions, or TLS for http or raft.
	Use string `json:"use"`
	// Why the file was rejected, in human-readable form. Only admins get this field.
	Reason string `json:"reason,omitzero"`
}

// Caller is the answer to GET /v1/whoami: the caller's permissions. They are given as prefixes of names, and the
// prefix "" matches all names.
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
	// True if it may manage the cluster, and release anybody's lease. That implies none of the four permissions
	// above.
	Admin bool `json:"admin"`
	// True if it may take backups even without being an admin.
	Backup bool `json:"backup,omitempty"`
	// When the auth token of this request expires, in RFC 3339. Absent if it never does.
	TokenExpires string `json:"token_expires,omitempty"`
	// True if the auth token of this request is being replaced by a rotation, and will stop working.
	OldToken bool `json:"old_token,omitempty"`
}

// FloorLease is the live lease with the oldest token. The floor can't rise to that token, so the cluster has to keep
// the watermarks of keys that were deleted with newer tokens. Those count against the data quota.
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
	// The node's Raft id, which is generated when its data directory is created.
	ID string `json:"id"`
	// Where the other nodes send it Raft's messages, as host:port.
	RaftAddr string `json:"raft_addr"`
	// Where it serves this API, as host:port.
	HTTPAddr string `json:"http_addr"`
	// Only voters elect the leader, and count towards a majority.
	Role string `json:"role" enum:"Role"`
	// True if it is the leader.
	Leader bool `json:"leader"`
	// True if it is up, and has caught up with the leader.
	Healthy bool `json:"healthy"`
	// The index of the last entry that it has applied. 0: unknown.
	AppliedIndex uint64 `json:"applied_index"`
	// How long ago it heard from the leader.
	LastContactMS uint64 `json:"last_contact_ms"`
	// The version of fencepost that it last reported.
	Version string `json:"version"`
	// A digest of the node's permissions file, which is equal on all nodes with the same permissions. Absent if it is
	// unknown, or if the node has no permissions file.
	Permissions string `json:"permissions,omitempty"`
}

// JoinRequest is the body of POST /v1/cluster/members. It is safe to repeat: joining again updates the member's
// record.
type JoinRequest struct {
	// The name of the node that joins.
	Name string `json:"name" jsonschema:"minLength=1"`
	// The node's Raft id, which is generated when its data directory is created.
	ID string `json:"id" jsonschema:"minLength=1"`
	// Where the other nodes send it Raft's messages, as host:port.
	RaftAddr string `json:"raft_addr"`
	// Where it serves this API, as host:port.
	HTTPAddr string `json:"http_addr"`
	// Whether it should become a voter.
	Voter bool `json:"voter" jsonschema:"default=true"`
	// The version of fencepost that it runs.
	Version string `json:"version,omitzero"`
	// The highest version of the log format that it supports.
	Understands uint32 `json:"understands,omitzero"`
	// The id of the cluster that the node's data belongs to. A node of another cluster is refused.
	ClusterID string `json:"cluster_id,omitzero"`
	// True if the node has already been a member. If it has been removed since, it is not added again, but refused
	// with the code removed.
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
	// The name of the member that should become the leader. The default is the voter whose log is most up to date.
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

// GET /v1/cluster with this header and value (RFC 7240) lists the members without probing their health.
const (
	HeaderPrefer  = "Prefer"
	PreferMinimal = "return=minimal"
)
