package wire

// AcquireRequest is the body of POST /v1/leases/{name}/acquire.
type AcquireRequest struct {
	// A label for people, without control characters. It need not be unique, because the fencing token identifies the holder.
	Holder string `json:"holder" jsonschema:"minLength=1,maxLength=256"`
	// How long the lease outlives its last renewal, in milliseconds.
	TTLMS uint64 `json:"ttl_ms,omitzero" jsonschema:"minimum=100,maximum=86400000,default=10000"`
	// How long to wait in the queue, in milliseconds. With 0, the acquire is refused instead of queued. A retry with
	// the same Idempotency-Key keeps its place in the queue, and waits for its own wait_ms.
	WaitMS uint64 `json:"wait_ms,omitzero" jsonschema:"maximum=300000,default=0"`
	// Shown with the lease; at most 4 KiB, names and values together.
	Metadata map[string]string `json:"metadata,omitempty"`
	// How many slots the lease has, for all its holders: 1 is an exclusive lease, more a shared one.
	Slots uint64 `json:"slots,omitzero" jsonschema:"minimum=1,maximum=1000,default=1"`
	// How many of the slots this holder takes: a writer takes all, a reader 1.
	Take uint64 `json:"take,omitzero" jsonschema:"minimum=1,maximum=1000,default=1"`
	// For how many milliseconds nobody is granted the lease after it has expired (not after a release).
	GraceMS uint64 `json:"grace_ms,omitzero" jsonschema:"maximum=60000,default=0"`
}

// Acquired is the answer to an acquire that was granted.
type Acquired struct {
	// The name of the lease.
	Name string `json:"name"`
	// The label that the holder gave in its acquire.
	Holder string `json:"holder"`
	// Index of the entry that granted the lease: later acquisitions have greater tokens.
	Token uint64 `json:"token" jsonschema:"minimum=1"`
	// How long the lease outlives its last renewal, in milliseconds.
	TTLMS uint64 `json:"ttl_ms" jsonschema:"minimum=100"`
	// The lease is held for at least this long, counted from when the client sent the request, plus
	// waited_ms.
	ExpiresInMS uint64 `json:"expires_in_ms"`
	// How long the request waited at the leader before expires_in_ms began to count. Add it to expires_in_ms.
	WaitedMS uint64 `json:"waited_ms"`
	// The previous token of this lease, or 0 if none is on record. If it is your own last token, nobody held the
	// lease in between.
	PreviousToken uint64 `json:"previous_token"`
	// Oldest token that still holds the lease. A resource that checks tokens of a shared lease refuses
	// those below it.
	OldestToken uint64 `json:"oldest_token" jsonschema:"minimum=1"`
	// How many slots the lease has: 1 is an exclusive lease, more a shared one.
	Slots uint64 `json:"slots" jsonschema:"minimum=1"`
	// How many of the lease's slots this holder takes.
	Take uint64 `json:"take" jsonschema:"minimum=1"`
	// The metadata that the holder gave in its acquire.
	Metadata map[string]string `json:"metadata"`
}

// RenewRequest is the body of POST /v1/leases/{name}/renew.
type RenewRequest struct {
	// The fencing token that the acquire returned.
	Token uint64 `json:"token" jsonschema:"minimum=1"`
	// A new TTL in milliseconds. If it is omitted, the lease keeps its TTL.
	TTLMS uint64 `json:"ttl_ms,omitzero" jsonschema:"minimum=100,maximum=86400000"`
}

// Renewed is the answer to a renewal.
type Renewed struct {
	// The name of the lease.
	Name string `json:"name"`
	// The fencing token, which a renewal does not change.
	Token uint64 `json:"token" jsonschema:"minimum=1"`
	// How long the lease outlives its last renewal, in milliseconds.
	TTLMS uint64 `json:"ttl_ms" jsonschema:"minimum=100"`
	// The lease is held for at least this long, counted from when the client sent the request.
	ExpiresInMS uint64 `json:"expires_in_ms"`
}

// CancelRequest is the body of POST /v1/leases/{name}/cancel.
type CancelRequest struct {
	// The ticket of the waiter to remove from the queue. Give either this, or the acquire's Idempotency-Key.
	Ticket uint64 `json:"ticket,omitzero" jsonschema:"minimum=1"`
	// With an Idempotency-Key: cancel only if the acquire has been received at most this many times. That keeps the
	// cancel of an early attempt from ending a lease that a retry was granted.
	Attempt uint64 `json:"attempt,omitzero" jsonschema:"minimum=1"`
}

// Cancelled is the answer to a cancel.
type Cancelled struct {
	// True if the acquire is cancelled. That includes an unknown Idempotency-Key, whose acquire will be refused if it
	// arrives later. False if the acquire no longer had a place in the queue or the lease.
	Cancelled bool `json:"cancelled"`
}

// ReleaseRequest is the body of POST /v1/leases/{name}/release.
type ReleaseRequest struct {
	// The fencing token that the acquire returned.
	Token uint64 `json:"token" jsonschema:"minimum=1"`
}

// Released is the answer to a release.
type Released struct {
	// False if the token no longer held the lease.
	Released bool `json:"released"`
	// A human-readable note. Present if nothing was released, and a lease from before a restore or recovery blocks
	// the name.
	Detail string `json:"detail,omitzero"`
}

// Lease is a lease that is held, or has ended recently. If it has several holders, the fields from holder through metadata describe the one whose lease ends first.
type Lease struct {
	// The name of the lease.
	Name string `json:"name"`
	// True if the lease has at least one holder.
	Held bool `json:"held"`
	// The label that the holder gave in its acquire. Empty: nobody holds it.
	Holder string `json:"holder"`
	// The holder's fencing token. 0: nobody holds it.
	Token uint64 `json:"token"`
	// How long the lease outlives its last renewal, in milliseconds.
	TTLMS uint64 `json:"ttl_ms"`
	// The time that is left. It can be 0 while held is still true.
	ExpiresInMS uint64 `json:"expires_in_ms"`
	// How often this token was renewed.
	Renewals uint64 `json:"renewals"`
	// The metadata that the holder gave in its acquire.
	Metadata map[string]string `json:"metadata"`
	// The newest token that was issued for this lease.
	LastToken uint64 `json:"last_token" jsonschema:"minimum=1"`
	// How many clients wait for the lease.
	QueueLength uint64 `json:"queue_length"`
	// The rest of the grace period after an expiry, in milliseconds. Until it ends, nobody is granted the lease.
	GraceMS uint64 `json:"grace_ms"`
	// True if a lease from before a restore or recovery blocks the name. grace_ms then says for how much longer. An
	// admin can end that wait with POST /v1/unblock.
	Blocked bool `json:"blocked,omitzero"`
	// How many slots the lease has: 1 is an exclusive lease, more a shared one.
	Slots uint64 `json:"slots" jsonschema:"minimum=1"`
	// How many slots can be acquired now.
	Free uint64 `json:"free"`
	// All present holders. Only a shared lease can have more than one.
	Holders []Holder `json:"holders"`
	// The first 100 waiters, in the order in which they will get the lease. Lists of leases omit this field.
	Waiters []Waiter `json:"waiters,omitzero"`
}

// Waiter is somebody who waits for a lease.
type Waiter struct {
	// The label that the waiter gave in its acquire.
	Holder string `json:"holder"`
	// The waiter's place in the queue. The lowest ticket goes first.
	Ticket uint64 `json:"ticket" jsonschema:"minimum=1"`
	// How many slots the lease should have, according to the waiter's acquire.
	Slots uint64 `json:"slots" jsonschema:"minimum=1"`
	// How many of the slots it wants to take.
	Take uint64 `json:"take" jsonschema:"minimum=1"`
	// For how much longer it waits.
	WaitMS uint64 `json:"wait_ms"`
	// The metadata that the waiter gave in its acquire.
	Metadata map[string]string `json:"metadata"`
}

// Holder is one holder of a lease.
type Holder struct {
	// The label that the holder gave in its acquire.
	Holder string `json:"holder"`
	// The holder's fencing token.
	Token uint64 `json:"token" jsonschema:"minimum=1"`
	// How many of the lease's slots this holder takes.
	Take uint64 `json:"take" jsonschema:"minimum=1"`
	// How long the lease outlives its last renewal, in milliseconds.
	TTLMS uint64 `json:"ttl_ms"`
	// The time that is left, in milliseconds. It can be 0 until the expiry is committed.
	ExpiresInMS uint64 `json:"expires_in_ms"`
	// How often this token was renewed.
	Renewals uint64 `json:"renewals"`
	// The metadata that the holder gave in its acquire.
	Metadata map[string]string `json:"metadata"`
}

// Leases is a page of leases in name order.
type Leases struct {
	// The leases of this page.
	Leases []Lease `json:"leases"`
	// Pass this as the parameter `after` to get the next page. Empty on the last page.
	Next string `json:"next"`
}

// RenewManyRequest is the body of POST /v1/renew.
type RenewManyRequest struct {
	// The leases to renew.
	Leases []Renewal `json:"leases" jsonschema:"minItems=1,maxItems=1000"`
}

// Renewal is one renewal in a RenewManyRequest.
type Renewal struct {
	// The name of the lease.
	Name string `json:"name" jsonschema:"minLength=1,maxLength=512"`
	// The fencing token that the acquire returned.
	Token uint64 `json:"token" jsonschema:"minimum=1"`
	// A new TTL in milliseconds. If it is omitted, the lease keeps its TTL.
	TTLMS uint64 `json:"ttl_ms,omitzero" jsonschema:"minimum=100,maximum=86400000"`
}

// RenewedMany is the answer to POST /v1/renew. Each renewal succeeds or fails separately.
type RenewedMany struct {
	// One result for each lease, in the order of the request.
	Results []RenewResult `json:"results"`
}

// RenewResult is the result of one renewal. It is a refusal if it has a code, and otherwise a success.
type RenewResult struct {
	// The name of the lease.
	Name string `json:"name"`
	// The fencing token of the request.
	Token uint64 `json:"token" jsonschema:"minimum=1"`
	// The lease is held for at least this long, counted from when the client sent the request. Absent in a refusal.
	ExpiresInMS uint64 `json:"expires_in_ms,omitzero"`
	// The error code that this renewal would have got as a single request.
	Code Code `json:"code,omitzero"`
	// With the code lease_lost: why the lease was lost.
	Reason string `json:"reason,omitzero" enum:"Reason"`
}
