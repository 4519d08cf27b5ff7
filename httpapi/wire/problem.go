package wire

// ContentTypeProblem is the media type of a Problem.
const ContentTypeProblem = "application/problem+json"

// Problem is the document of every answer that is not a success. Programs branch on the code;
// title and detail are for people. The tag codes says which codes have a field; a question mark,
// that it may be missing. The pointers are nil where a code has no use for the field, since zero
// means something in them.
type Problem struct {
	// For people.
	Title string `json:"title"`
	// The HTTP status of the answer.
	Status int `json:"status"`
	// For people.
	Detail string `json:"detail,omitzero"`
	// The error code, on which programs branch.
	Code Code `json:"code"`
	// The field, header or parameter that is wrong.
	Field string `json:"field,omitzero" codes:"invalid_request too_large token_required?"`
	// Why the token was refused. With 401 or 403, `cancelled`: the acquire was taken out of its queue, and
	// none of its attempts has a place or the lease.
	Reason string `json:"reason,omitzero" codes:"lease_lost stale_token unauthenticated? forbidden?" enum:"Reason"`

	// Who has the lease.
	Holder *string `json:"holder,omitzero" codes:"lease_held? stale_token?"`
	// The token of the holder that prevents the grant. Never write with it.
	HolderToken uint64 `json:"holder_token,omitzero" codes:"lease_held?"`
	// The caller's own token, which was refused.
	Token uint64 `json:"token,omitzero" codes:"lease_lost? stale_token wrong_lease token_not_issued"`
	// Newest token of the lease; 0: none on record.
	LastToken *uint64 `json:"last_token,omitzero" codes:"lease_lost stale_token?"`
	// When the lease ends, unless it is renewed.
	ExpiresInMS *uint64 `json:"expires_in_ms,omitzero" codes:"lease_held?"`
	// How many wait for the lease.
	QueueLength *uint64 `json:"queue_length,omitzero" codes:"lease_held"`
	// How long the request waited at the leader before it was refused.
	WaitedMS *uint64 `json:"waited_ms,omitzero" codes:"lease_held"`
	// If the lease has expired and is in its grace period: for how many more milliseconds nobody gets it.
	GraceMS *uint64 `json:"grace_ms,omitzero" codes:"lease_held?"`
	// The slots of the lease that is held.
	Slots uint64 `json:"slots,omitzero" codes:"slots_differ"`

	// Greatest token that was recorded for the key.
	Watermark *uint64 `json:"watermark,omitzero" codes:"stale_token token_not_issued? not_found?"`
	// The version of the key; 0 if it has no value.
	Version *uint64 `json:"version,omitzero" codes:"version_mismatch"`
	// Which operation of a transaction was refused.
	OpIndex *int `json:"op_index,omitzero" codes:"stale_token? token_not_issued? wrong_lease? version_mismatch? not_found?"`
	// The key that belongs to another lease. Absent if it is the token that does.
	Key string `json:"key,omitzero" codes:"wrong_lease?"`
	// wrong_lease: the lease that the key belongs to, or else the token. stale_token: the lease that
	// holder was granted since.
	Lease string `json:"lease,omitzero" codes:"wrong_lease stale_token?"`
	// The first index that can be watched from.
	Oldest uint64 `json:"oldest,omitzero" codes:"compacted"`
	// The size that the body or value may have at most.
	LimitBytes uint64 `json:"limit_bytes,omitzero" codes:"too_large"`
}
