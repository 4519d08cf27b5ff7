package wire

// Put is the answer to PUT /v1/kv/{key}.
type Put struct {
	// The name of the key.
	Key string `json:"key"`
	// The new version of the key, which is the log index of the write.
	Version uint64 `json:"version" jsonschema:"minimum=1"`
	// The key's watermark: tokens below it can't change the key. It never falls.
	Watermark uint64 `json:"watermark"`
}

// Deleted is the answer to DELETE /v1/kv/{key}.
type Deleted struct {
	// The name of the key.
	Key string `json:"key"`
	// False if the key had no value.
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

// Key is a key that has a value.
type Key struct {
	// The name of the key.
	Key string `json:"key"`
	// The value, in standard base64 with padding. Lists include it only with values=true.
	ValueBase64 *string `json:"value_base64,omitzero"`
	// Index of the write that put the value.
	Version uint64 `json:"version" jsonschema:"minimum=1"`
	// Token of the write that put the value.
	Token uint64 `json:"token" jsonschema:"minimum=1"`
	// The key's watermark: tokens below it can't change the key. It never falls.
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
	// Pass this as the parameter `after` to get the next page. Empty on the last page.
	Next string `json:"next"`
}

// Operations of a transaction.
const (
	OpPut    = "put"    // writes a value
	OpDelete = "delete" // deletes the value, and keeps the watermark
	OpFence  = "fence"  // raises the watermark, and leaves the value alone
	OpCheck  = "check"  // requires the key to have a given version, and changes nothing
	OpMove   = "move"   // gives the key to another lease, or opens it to all
)

// TxnRequest is the body of POST /v1/txn. Either all its operations are applied, or none. It has the field token or,
// to write under several leases, the field tokens.
type TxnRequest struct {
	// The fencing token under which all operations write.
	Token uint64 `json:"token,omitzero" jsonschema:"minimum=1"`
	// If given, the token must belong to this lease.
	Lease string `json:"lease,omitzero" jsonschema:"minLength=1,maxLength=512"`
	// The token of each lease that writes, by the lease's name. Every operation except a check must then name its
	// lease.
	Tokens map[string]uint64 `json:"tokens,omitempty"`
	// The guard mode. A transaction with a move always uses held.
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
	// If given, the key must have this version, where 0 means that it has no value. Required for a check.
	IfVersion *uint64 `json:"if_version,omitzero"`
	// If the transaction has tokens: the lease whose token this operation uses. Required except for a check and a
	// forced move.
	Lease string `json:"lease,omitzero" jsonschema:"minLength=1,maxLength=512"`
	// put: if this creates the key, it has no owner. move: the key has no owner from now on.
	Open bool `json:"open,omitzero"`
	// move: the lease that gets the key. Its token must be in tokens, and not below the key's watermark.
	To string `json:"to,omitzero" jsonschema:"minLength=1,maxLength=512"`
	// move: move the key without a token of the lease that owns it. For operators.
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
