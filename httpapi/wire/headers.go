package wire

// Headers of requests.
const (
	HeaderIdempotencyKey = "Idempotency-Key" // 1 to MaxIdempotencyKey visible ASCII; also on a 504
	HeaderFencingToken   = "Fencing-Token"   // token of a guarded write; on a read, of the write that put the value
	HeaderFencingGuard   = "Fencing-Guard"   // GuardLatest or GuardHeld
	// HeaderFencingLease demands that the token is this lease's; on a read, it is the
	// lease that the key belongs to. The name is as it is, not percent-encoded.
	HeaderFencingLease = "Fencing-Lease"
	HeaderFencingOpen  = "Fencing-Open"    // "true": a key that this creates belongs to no lease
	HeaderRoute        = "Fencepost-Route" // RouteLocal: redirect instead of forwarding
	HeaderRequestID    = "X-Request-Id"    // taken, or made, and always answered
	// HeaderCanWait is "true" on a renewal that may wait some tens of milliseconds, to share its log entry with others.
	HeaderCanWait = "Fencepost-Can-Wait"
)

// Headers of answers.
const (
	HeaderNode      = "Fencepost-Node"    // who answered
	HeaderLeader    = "Fencepost-Leader"  // URL of the leader, if known
	HeaderIndex     = "Fencepost-Index"   // index that the answer reflects
	HeaderCluster   = "Fencepost-Cluster" // id of the cluster, if known
	HeaderLag       = "Fencepost-Lag-Ms"  // of a stale read
	HeaderWatermark = "Fencing-Watermark" // of the key that was read
	// HeaderMembers is a digest of the members' addresses, on the answer to a renewal or to PreferMinimal.
	HeaderMembers = "Fencepost-Members"
)

// Headers between nodes.
const (
	// HeaderForwarded names the node that forwarded the request. A request that
	// has it is not forwarded again.
	HeaderForwarded = "Fencepost-Forwarded"
	// HeaderRelay names a node that can't reach the leader. Its request is forwarded once more.
	HeaderRelay = "Fencepost-Relay"
	// HeaderPrincipal names whoever sent the request that a node forwards.
	HeaderPrincipal = "Fencepost-Principal"
	// HeaderClient is the address from which a forwarded request came, for the audit log.
	HeaderClient = "Fencepost-Client"
	// HeaderSignatures has a node's signatures of a request and of its HeaderClient, one by each node secret.
	HeaderSignatures = "Fencepost-Signatures"
	// HeaderClaim is on the leader's answer to a forwarded acquire whose lease it will
	// cancel if the client can't be answered. The forwarding node repeats the request with
	// this header, and answers its client only if that succeeds.
	HeaderClaim = "Fencepost-Claim"
	// HeaderUnclaim takes a claim back: the client has gone before it was answered. With 0, it
	// withdraws a waiter that was revoked.
	HeaderUnclaim = "Fencepost-Unclaim"
)

// Values of headers and fields.
const (
	GuardLatest = "latest" // the token must be on record
	GuardHeld   = "held"   // and its lease live
	RouteLocal  = "local"

	// MaxWaitMS is how long a request can wait for a lease; a repetition under the same
	// Idempotency-Key goes on waiting.
	MaxWaitMS = 300_000

	// MaxIdempotencyKey is the most bytes an Idempotency-Key may have.
	MaxIdempotencyKey = 128
	// MaxNumber is the greatest token, version or index.
	MaxNumber = 1<<53 - 1
)
