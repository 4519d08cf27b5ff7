package wire

// After a restore or recovery, a former holder may still be at work. So its lease's name is "blocked": nobody is
// granted it until that lease's TTL and grace would have ended. An admin can end that wait early, by unblocking the
// name.

// UnblockRequest is the body of POST /v1/unblock. It has either name or all.
type UnblockRequest struct {
	// The name of the lease to unblock.
	Name string `json:"name,omitzero" jsonschema:"minLength=1"`
	// Unblock all blocked names.
	All bool `json:"all,omitzero"`
	// Change nothing, and only list what is blocked.
	DryRun bool `json:"dry_run,omitzero"`
}

// Unblocked is the answer to POST /v1/unblock.
type Unblocked struct {
	// How many names this request has unblocked, or would unblock in a dry run.
	Count uint64 `json:"count"`
	// The first 1,000 of them, in name order.
	Leases []BlockedLease `json:"leases"`
	// True if this was a dry run, which changed nothing.
	DryRun bool `json:"dry_run"`
}

// BlockedLease is a lease from before a restore or recovery.
type BlockedLease struct {
	// The name of the lease.
	Name string `json:"name"`
	// The label of its last holder, which may still be at work.
	Holder string `json:"holder"`
	// For how many more milliseconds it would have blocked its name.
	BlockedMS uint64 `json:"blocked_ms"`
}
