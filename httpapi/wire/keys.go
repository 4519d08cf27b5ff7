package wire

// Put is the answer to PUT /v1/kv/{key}.
type Put struct {
	// The name of the key.
	Key string `json:"key"`
	// Index of the write.
	Version uint64 `json:"version" jsonschema:"minimum=1"`
	// Greatest token that was recorded for the key. It never falls.
	Watermark uint64 `json:"watermark"`
}

// Deleted is the answer to DELETE /v1/kv/{key}.
type Deleted struct {
	// The name of the key.
	Key string `json:"key"`
	// false: there was no value.
	Deleted bool `json:"deleted"`
	// The key's watermark, which a delete does not remove.
	Watermark uint64 `json:"watermark"`
}

// Fenced is the answer to POST /v1/kv/{key}/fence.
type Fenced struct {
	// The name of the key.
	Key string `json:"key"`
	// The key's watermark after the fence. Tokens below it can't change the key.
	Watermark uint64 `json:"watermark"`
}

// Key is a guarded key that has a value.
type Key struct {
	// The name of the key.
	Key string `json:"key"`
	// In standard base64 with padding. Lists have it only with values=true.
	ValueBase64 *string `json:"value_base64,omitzero"`
	// Index of the write that put the value.
	Version uint64 `json:"version" jsonschema:"minimum=1"`
	// Token of the write that put the value.
	Token uint64 `json:"token" jsonschema:"minimum=1"`
	// Greatest token that was recorded for the key. It never falls.
	Watermark uint64 `json:"watermark"`
	// The stored Content-Type; empty if none was given.
	ContentType string `json:"content_type"`
	// The lease that the key belongs to: only it can change the key. Empty: any lease can.
	Lease string `json:"lease"`
}

// Keys is a page of keys in key order. It may be shorter than its limit.
type Keys struct {
	// The keys of this page.
	Keys []Key `json:"keys"`
	// The parameter after of the next page; empty: this is the last.
	Next string `json:"next"`
}

// Operations of a transaction.
const (
	OpPut    = "put"    // writes a value
	OpDelete = "delete" // deletes the value, and keeps the watermark
	OpFence  = "fence"  // raises the watermark, and leaves the value alone
	OpCheck  = "check"  // demands a version, and changes nothing
	OpMove   = "move"   // gives the key to another lease, or opens it to all
)

// TxnRequest is the body of POST /v1/txn: all operations or none. It has either token, or tokens
// if it writes under several leases.
type TxnRequest struct {
	// The fencing token under which all operations write.
	Token uint64 `json:"token,omitzero" jsonschema:"minimum=1"`
	// If given, the token must be this lease's.
	Lease string `json:"lease,omitzero" jsonschema:"minLength=1,maxLength=512"`
	// A token for each lease that writes, by the lease's name. Each operation but a check then names its lease.
	Tokens map[string]uint64 `json:"tokens,omitempty"`
	// With a move it is always held.
	Guard string `json:"guard,omitzero" enum:"Guard" jsonschema:"default=latest"`
	// The operations, which are applied together or not at all.
	Ops []TxnOp `json:"ops" jsonschema:"minItems=1,maxItems=128"`
}

// TxnOp is one operation of a transaction. No key may occur twice.
type TxnOp struct {
	Op string `json:"op" enum:"Op"`
	// The name of the key.
	Key string `json:"key" jsonschema:"minLength=1,maxLength=512"`
	// put: the value, which is required, in standard base64 with padding. Line breaks are skipped. At most 512 KiB decoded.
	ValueBase64 *string `json:"value_base64,omitzero"`
	// put: stored with the value.
	ContentType string `json:"content_type,omitzero" jsonschema:"maxLength=256"`
	// The key must have this version; 0: no value. check needs it.
	IfVersion *uint64 `json:"if_version,omitzero"`
	// With tokens: the lease whose token acts here. Required of all but a check and a forced move.
	Lease string `json:"lease,omitzero" jsonschema:"minLength=1,maxLength=512"`
	// put: if this creates the key, it belongs to no lease. move: it belongs to none from now on.
	Open bool `json:"open,omitzero"`
	// move: the lease that gets the key. Its token must be in tokens, and not below the key's watermark.
	To string `json:"to,omitzero" jsonschema:"minLength=1,maxLength=512"`
	// move: without a token of the lease that has the key. For operators.
	Force bool `json:"force,omitzero"`
}

// Txn is the answer to a transaction that was applied.
type Txn struct {
	// The version of all values that the transaction put.
	Version uint64 `json:"version" jsonschema:"minimum=1"`
	// One result for each operation, in the order of the request.
	Results []TxnResult `json:"results"`
}

// TxnResult is what one operation did.
type TxnResult struct {
	Op string `json:"op" enum:"Op"`
	// The name of the key.
	Key string `json:"key"`
	// The key's version after the transaction; 0 if it has no value.
	Version uint64 `json:"version"`
	// True if the operation was a delete, and the key had a value.
	Deleted bool `json:"deleted"`
	// The key's watermark after the transaction.
	Watermark uint64 `json:"watermark"`
}
