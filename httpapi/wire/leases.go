package wire

// AcquireRequest is the body of POST /v1/leases/{name}/acquire.
type AcquireRequest struct {
	// A label for people, without control characters. It need not be unique, because the fencing token identifies the holder.
	Holder string `json:"holder" jsonschema:"minLength=1,maxLength=256"`
	// How long the lease outlives its last renewal, in milliseconds.
	TTLMS uint64 `json:"ttl_ms,omitzero" jsonschema:"minimum=100,maximum=86400000,default=10000"`
	// How long to wait in the queue, in milliseconds. 0: refuse rather than queue. A repetition
	// with the same Idempotency-Key keeps its place, and waits for as long as it says.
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
	// Token that was issued for this name before; 0: none on record. If it is your own last token, nobody
	// held the lease in between.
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
	// A new TTL in milliseconds; without it, the lease keeps the one that it has.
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
	// The place in the queue to give up, in place of the acquire's Idempotency-Key.
	Ticket uint64 `json:"ticket,omitzero" jsonschema:"minimum=1"`
	// With an Idempotency-Key: cancel only if the acquire has been received at most this many times. So cancelling an early attempt doesn't end the lease that a retry got.
	Attempt uint64 `json:"attempt,omitzero" jsonschema:"minimum=1"`
}

// Cancelled is the answer to a cancel.
type Cancelled struct {
	// false: the request had no place in the queue and no lease any more.
	Cancelled bool `json:"cancelled"`
}

// ReleaseRequest is the body of POST /v1/leases/{name}/release.
type ReleaseRequest struct {
	// The fencing token that the acquire returned.
	Token uint64 `json:"token" jsonschema:"minimum=1"`
}

// Released is the answer to a release.
type Released struct {
	// false: the token no longer held the lease.
	Released bool `json:"released"`
	// For people. Present if nothing was released, and a lease from before a restore or recovery blocks the name.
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
	// Newest token of the name.
	LastToken uint64 `json:"last_token" jsonschema:"minimum=1"`
	// How many wait for it.
	QueueLength uint64 `json:"queue_length"`
	// For how many more milliseconds nobody is granted the lease, because it has expired.
	GraceMS uint64 `json:"grace_ms"`
	// grace_ms is what was left of a lease from before a restore or recovery. An admin can end that wait: POST /v1/unblock.
	Blocked bool `json:"blocked,omitzero"`
	// How many slots the lease has: 1 is an exclusive lease, more a shared one.
	Slots uint64 `json:"slots" jsonschema:"minimum=1"`
	// How many slots can be acquired now.
	Free uint64 `json:"free"`
	// All present holders. Only a shared lease can have more than one.
	Holders []Holder `json:"holders"`
	// Who waits for it: the first 100, in the order in which they will get it. Lists don't have it.
	Waiters []Waiter `json:"waiters,omitzero"`
}

// Waiter is somebody who waits for a lease.
type Waiter struct {
	// The label that the waiter gave in its acquire.
	Holder string `json:"holder"`
	// Place in the queue: the least goes first.
	Ticket uint64 `json:"ticket" jsonschema:"minimum=1"`
	// How many slots it asks the lease to have.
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
	// The parameter after of the next page; empty: this is the last.
	Next string `json:"next"`
}

// RenewManyRequest is the body of POST /v1/renew.
type RenewManyRequest struct {
	// The leases to renew.
	Leases []Renewal `json:"leases" jsonschema:"minItems=1,maxItems=1000"`
}

// Renewal asks for one lease of many.
type Renewal struct {
	// The name of the lease.
	Name string `json:"name" jsonschema:"minLength=1,maxLength=512"`
	// The fencing token that the acquire returned.
	Token uint64 `json:"token" jsonschema:"minimum=1"`
	// A new TTL in milliseconds; without it, the lease keeps the one that it has.
	TTLMS uint64 `json:"ttl_ms,omitzero" jsonschema:"minimum=100,maximum=86400000"`
}

// RenewedMany answers each renewal by itself, in the order asked.
type RenewedMany struct {
	// One result for each lease of the request.
	Results []RenewResult `json:"results"`
}

// RenewResult is a renewal if it has no code, else a refusal.
type RenewResult struct {
	// The name of the lease.
	Name string `json:"name"`
	// The fencing token of the request.
	Token uint64 `json:"token" jsonschema:"minimum=1"`
	// The lease is held for at least this long, counted from when the client sent the request. Absent in a refusal.
	ExpiresInMS uint64 `json:"expires_in_ms,omitzero"`
	// The code that a single renewal would have been answered with.
	Code Code `json:"code,omitzero"`
	// Why, for lease_lost.
	Reason string `json:"reason,omitzero" enum:"Reason"`
}
