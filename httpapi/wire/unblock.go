package wire

// UnblockRequest is the body of POST /v1/unblock. It has either name or all.
type UnblockRequest struct {
	// The name of the lease to unblock.
	Name string `json:"name,omitzero" jsonschema:"minLength=1"`
	// Every name that is blocked.
	All bool `json:"all,omitzero"`
	// Change nothing, and only tell what is blocked.
	DryRun bool `json:"dry_run,omitzero"`
}

// Unblocked is the answer to POST /v1/unblock.
type Unblocked struct {
	// How many names this request has freed, or would free. 0: none was blocked.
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
	// Who was granted it last, and may still be at work.
	Holder string `json:"holder"`
	// For how many more milliseconds it would have blocked its name.
	BlockedMS uint64 `json:"blocked_ms"`
}
