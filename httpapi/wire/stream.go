package wire

import "encoding/json"

// A stream carries many short operations on one connection to the leader. Each line is one JSON document: a
// StreamRequest from the client, or a StreamAnswer from the node. A "plain request" is the same operation as an
// ordinary HTTP request.
const (
	StreamPath     = "/v1/stream"
	StreamProtocol = "fencepost/1" // in the Upgrade header
	// HeaderClock is the cluster clock in milliseconds, on the answer that opens a stream.
	HeaderClock = "Fencepost-Clock-Ms"

	// MaxStreamLine is the greatest length of a request's line in bytes, including its line feed.
	MaxStreamLine = 16 << 10
	// MaxStreamUnits limits the unanswered requests on a stream: at this limit, the node stops reading. A request
	// counts as one unit, plus one for each StreamUnitBytes of its line.
	MaxStreamUnits  = 512
	StreamUnitBytes = 4 << 10
	// MaxStreamRead is the greatest size of a read's answer, in bytes. A larger one is refused with too_large.
	MaxStreamRead = 8 << 10
)

// Operations on a stream.
const (
	StreamOpAcquire  = "acquire"   // acquires a lease, without waiting for it
	StreamOpRelease  = "release"   // releases a lease
	StreamOpGetLease = "get_lease" // reads a lease, linearizably
	StreamOpPut      = "put"       // writes a value
	StreamOpDelete   = "delete"    // deletes a value
	StreamOpFence    = "fence"     // raises a watermark
	StreamOpTxn      = "txn"       // writes many keys
	StreamOpGet      = "get"       // reads a key, linearizably
)

// StreamRequest is a line that a client sends on a stream. No field may be null.
type StreamRequest struct {
	// Chosen by the client, and repeated in the answer.
	ID uint64 `json:"id" jsonschema:"minimum=1"`
	Op string `json:"op" enum:"StreamOp"`
	// The name of the lease or key. A txn has none.
	Name string `json:"name,omitzero" jsonschema:"maxLength=512"`
	// The idempotency key. Required for all operations except reads.
	IdempotencyKey string `json:"idempotency_key,omitzero" jsonschema:"maxLength=128"`
	// acquire, release, txn: the body of the plain request. A retry must have the same bytes.
	Body json.RawMessage `json:"body,omitzero" jsonschema:"type=object"`

	// put, delete, fence: the fencing token, like the header Fencing-Token.
	Token uint64 `json:"token,omitzero"`
	// The guard mode, like the header Fencing-Guard.
	Guard *string `json:"guard,omitzero" enum:"Guard"`
	// The lease that the token must belong to, like the header Fencing-Lease.
	Lease *string `json:"lease,omitzero" jsonschema:"maxLength=512"`
	// If true, a key that this write creates has no owner, like the header Fencing-Open.
	Open bool `json:"open,omitzero"`
	// The version that the key must have, like the header If-Match. 0 requires that it has no value, like If-None-Match: *.
	IfVersion *uint64 `json:"if_version,omitzero"`
	// put: the Content-Type to store with the value.
	ContentType string `json:"content_type,omitzero" jsonschema:"maxLength=256"`
	// put: the value, in standard base64 with padding.
	Value []byte `json:"value_base64,omitzero"`
}

// StreamAnswer is a line that a node sends on a stream. It has a result or a problem.
type StreamAnswer struct {
	// The id of the request. It is 0 in the stream's last line, whose problem says why the stream is closed. Requests
	// that are still unanswered then were not applied.
	ID uint64 `json:"id"`
	// The log index that the answer reflects, like the header Fencepost-Index.
	Index uint64 `json:"index"`
	// The result, which is the body of the answer to the equivalent plain request.
	Result json.RawMessage `json:"result,omitzero" jsonschema:"type=object"`
	// Why the request failed, as in the answer to the plain request.
	Problem *Problem `json:"problem,omitzero"`
}
