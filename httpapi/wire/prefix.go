package wire

// DeletePrefixRequest is the body of POST /v1/delete-prefix. One request deletes a limited number of keys, so a large
// deletion takes several requests, called steps.
type DeletePrefixRequest struct {
	// Keys that begin with these bytes are deleted. There are no wildcards.
	Prefix string `json:"prefix" jsonschema:"minLength=1,maxLength=512"`
	// Change nothing, and list the keys that would be deleted.
	DryRun bool `json:"dry_run,omitzero"`
	// Continue after this key. Pass the field `next` of the previous answer.
	After string `json:"after,omitzero" jsonschema:"maxLength=514"`
	// Keys that were written after this index are kept. Pass the as_of of the first answer, or of a dry run. The default is now.
	AsOf uint64 `json:"as_of,omitzero" jsonschema:"minimum=1"`
}

// DeletedPrefix is the answer to POST /v1/delete-prefix: what one step did, or would do.
type DeletedPrefix struct {
	// How many keys were deleted, or would be.
	Count uint64 `json:"count"`
	// The total size of their values.
	Bytes uint64 `json:"bytes"`
	// How many keys were kept, because they were written after as_of.
	Kept uint64 `json:"kept"`
	// Keys that were written after this index were kept. Pass it as as_of in the next request.
	AsOf uint64 `json:"as_of"`
	// True if this was a dry run, which changed nothing.
	DryRun bool `json:"dry_run"`
	// Pass this as the field `after` of the next request. Empty if this was the last step.
	Next string `json:"next"`
	// The keys that would be deleted. Only in a dry run.
	Keys []MatchedKey `json:"keys,omitempty"`
}

// MatchedKey is a key that a deletion by prefix would delete.
type MatchedKey struct {
	// The name of the key.
	Key string `json:"key"`
	// Index of the write that put the value.
	Version uint64 `json:"version" jsonschema:"minimum=1"`
	// The size of the value.
	Bytes uint64 `json:"bytes"`
	// The lease that owns the key. Empty if the key has no owner.
	Lease string `json:"lease"`
}
