package wire

import "encoding/json"

// A stream carries many short operations on one connection to the leader: one JSON document in each line.
const (
	StreamPath     = "/v1/stream"
	StreamProtocol = "fencepost/1" // in the Upgrade header
	// HeaderClock is the cluster clock in milliseconds, on the answer that opens a stream.
	HeaderClock = "Fencepost-Clock-Ms"

	// MaxStreamLine is the most bytes of a request's line, with its line feed.
	MaxStreamLine = 16 << 10
	// MaxStreamUnits is how much may be unanswered on a stream; a node reads no further. A request is
	// one unit, and one more for each StreamUnitBytes of its line.
	MaxStreamUnits  = 512
	StreamUnitBytes = 4 << 10
	// MaxStreamRead is the most bytes of a read's answer. A larger one is refused with too_large.
	MaxStreamRead = 8 << 10
)

// Operations on a stream.
const (
	StreamOpAcquire  = "acquire"   // without a wait
	StreamOpRelease  = "release"   // gives a lease back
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
	// Required of all but reads.
	IdempotencyKey string `json:"idempotency_key,omitzero" jsonschema:"maxLength=128"`
	// acquire, release, txn: the body of the plain request. A retry must have the same bytes.
	Body json.RawMessage `json:"body,omitzero" jsonschema:"type=object"`

	// put, delete, fence: as the header Fencing-Token.
	Token uint64 `json:"token,omitzero"`
	// As Fencing-Guard.
	Guard *string `json:"guard,omitzero" enum:"Guard"`
	// As Fencing-Lease.
	Lease *string `json:"lease,omitzero" jsonschema:"maxLength=512"`
	// As Fencing-Open: true.
	Open bool `json:"open,omitzero"`
	// As If-Match; 0 is If-None-Match: *.
	IfVersion *uint64 `json:"if_version,omitzero"`
	// put: as Content-Type.
	ContentType string `json:"content_type,omitzero" jsonschema:"maxLength=256"`
	// put: the value, in standard base64 with padding.
	Value []byte `json:"value_base64,omitzero"`
}

// StreamAnswer is a line that a node sends on a stream. It has a result or a problem.
type StreamAnswer struct {
	// The id of the request. 0: this is the last line, and its problem says why. Requests that are unanswered by then were not applied.
	ID uint64 `json:"id"`
	// As the header Fencepost-Index.
	Index uint64 `json:"index"`
	// The document that answers the plain request.
	Result json.RawMessage `json:"result,omitzero" jsonschema:"type=object"`
	// Why the request failed, as in the answer to the plain request.
	Problem *Problem `json:"problem,omitzero"`
}
