package wire

// Headers of requests.
const (
	HeaderIdempotencyKey = "Idempotency-Key" // 1 to MaxIdempotencyKey visible ASCII characters; an answer with 504 has it, too
	HeaderFencingToken   = "Fencing-Token"   // the token of a guarded write; in the answer to a read, the token that wrote the value
	HeaderFencingGuard   = "Fencing-Guard"   // GuardLatest or GuardHeld
	// HeaderFencingLease requires that a write's token belongs to the named lease. In the answer to a read, it names
	// the key's owner. The name is not percent-encoded.
	HeaderFencingLease = "Fencing-Lease"
	HeaderFencingOpen  = "Fencing-Open"    // if "true", a key that this write creates has no owner
	HeaderRoute        = "Fencepost-Route" // if RouteLocal, a follower redirects to the leader instead of forwarding
	HeaderRequestID    = "X-Request-Id"    // identifies a request in logs; every answer has the client's id, or a generated one
	// HeaderCanWait is "true" on a renewal that may wait some tens of milliseconds, to share its log entry with others.
	HeaderCanWait = "Fencepost-Can-Wait"
)

// Headers of answers.
const (
	HeaderNode      = "Fencepost-Node"    // the name of the node that answered
	HeaderLeader    = "Fencepost-Leader"  // the leader's URL, if it is known
	HeaderIndex     = "Fencepost-Index"   // the log index that the answer reflects
	HeaderCluster   = "Fencepost-Cluster" // the cluster's id, if it is known
	HeaderLag       = "Fencepost-Lag-Ms"  // how old the data of a stale read may be
	HeaderWatermark = "Fencing-Watermark" // the watermark of the key that was read
	// HeaderMembers is a digest of the members' addresses, by which a client notices that they have changed. It is on
	// the answer to a renewal, and to a request with PreferMinimal.
	HeaderMembers = "Fencepost-Members"
)

// Headers between nodes.
const (
	// HeaderForwarded names the node that forwarded the request. A request that
	// has it is not forwarded again.
	HeaderForwarded = "Fencepost-Forwarded"
	// HeaderRelay names a node that can't reach the leader, and so sends the request to a peer. That peer forwards it
	// once more.
	HeaderRelay = "Fencepost-Relay"
	// HeaderPrincipal names the principal whose request a node forwards.
	HeaderPrincipal = "Fencepost-Principal"
	// HeaderClient is the address from which a forwarded request came, for the audit log.
	HeaderClient = "Fencepost-Client"
	// HeaderSignatures has a node's signatures of a request and its HeaderClient, one for each node secret.
	HeaderSignatures = "Fencepost-Signatures"
	// HeaderClaim is on the leader's answer to a forwarded acquire, if the leader will cancel the grant unless it
	// reaches the client. The forwarding node then "claims" the grant: it repeats the request with this header, and
	// gives the grant to its client only if that succeeds.
	HeaderClaim = "Fencepost-Claim"
	// HeaderUnclaim takes a claim back, because the client has disconnected before it was answered. With the value 0,
	// it withdraws a waiter whose access was revoked.
	HeaderUnclaim = "Fencepost-Unclaim"
)

// Values of headers and fields.
const (
	GuardLatest = "latest" // the token must be on record
	GuardHeld   = "held"   // the token must be on record, and its lease must be live
	RouteLocal  = "local"

	// MaxWaitMS is how long one request can wait for a lease. A retry with the same idempotency key continues the
	// wait.
	MaxWaitMS = 300_000

	// MaxIdempotencyKey is the greatest length of an idempotency key, in bytes.
	MaxIdempotencyKey = 128
	// MaxNumber is the greatest token, version or index.
	MaxNumber = 1<<53 - 1
)
