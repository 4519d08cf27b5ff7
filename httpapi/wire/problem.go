package wire

// ContentTypeProblem is the media type of a Problem.
const ContentTypeProblem = "application/problem+json"

// Problem is the body of every answer that is not a success. Programs branch on the code; title and detail are
// human-readable.
//
// The tag `codes` lists the error codes with which a field is present. A question mark after a code means that the
// field is optional with it. A field is a pointer if its zero value has a meaning, and is nil if it is absent.
type Problem struct {
	// A human-readable summary, which is the same for all problems with this code.
	Title string `json:"title"`
	// The HTTP status of the answer.
	Status int `json:"status"`
	// A human-readable explanation.
	Detail string `json:"detail,omitzero"`
	// The error code, on which programs branch.
	Code Code `json:"code"`
	// The field, header or parameter that is wrong.
	Field string `json:"field,omitzero" codes:"invalid_request too_large token_required?"`
	// Why the token was refused. With status 401 or 403, the reason `cancelled` means that the acquire was removed
	// from its queue, and that none of its attempts has a place in the queue or holds the lease.
	Reason string `json:"reason,omitzero" codes:"lease_lost stale_token unauthenticated? forbidden?" enum:"Reason"`

	// The label of the lease's holder.
	Holder *string `json:"holder,omitzero" codes:"lease_held? stale_token?"`
	// The token of the holder that prevents the grant. Never write with it.
	HolderToken uint64 `json:"holder_token,omitzero" codes:"lease_held?"`
	// The caller's own token, which was refused.
	Token uint64 `json:"token,omitzero" codes:"lease_lost? stale_token wrong_lease token_not_issued"`
	// The newest token of the lease, or 0 if none is on record.
	LastToken *uint64 `json:"last_token,omitzero" codes:"lease_lost stale_token?"`
	// In how many milliseconds the lease expires, unless it is renewed.
	ExpiresInMS *uint64 `json:"expires_in_ms,omitzero" codes:"lease_held?"`
	// How many clients wait for the lease.
	QueueLength *uint64 `json:"queue_length,omitzero" codes:"lease_held"`
	// How long the request waited at the leader before it was refused.
	WaitedMS *uint64 `json:"waited_ms,omitzero" codes:"lease_held"`
	// If the lease has expired and is in its grace period: for how many more milliseconds nobody gets it.
	GraceMS *uint64 `json:"grace_ms,omitzero" codes:"lease_held?"`
	// How many slots the lease currently has.
	Slots uint64 `json:"slots,omitzero" codes:"slots_differ"`

	// The key's watermark: tokens below it can't change the key.
	Watermark *uint64 `json:"watermark,omitzero" codes:"stale_token token_not_issued? not_found?"`
	// The version of the key; 0 if it has no value.
	Version *uint64 `json:"version,omitzero" codes:"version_mismatch"`
	// Which operation of a transaction was refused.
	OpIndex *int `json:"op_index,omitzero" codes:"stale_token? token_not_issued? wrong_lease? version_mismatch? not_found?"`
	// The key that belongs to another lease. Absent if the token, and not a key, belongs to another lease.
	Key string `json:"key,omitzero" codes:"wrong_lease?"`
	// wrong_lease: the lease that owns the key or, if `key` is absent, the lease that the token belongs to.
	// stale_token: the lease that has since been granted to `holder`.
	Lease string `json:"lease,omitzero" codes:"wrong_lease stale_token?"`
	// The lowest index from which a watch can start.
	Oldest uint64 `json:"oldest,omitzero" codes:"compacted"`
	// The greatest allowed size of the body or value.
	LimitBytes uint64 `json:"limit_bytes,omitzero" codes:"too_large"`
}
