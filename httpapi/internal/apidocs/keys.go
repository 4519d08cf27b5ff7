package apidocs

import (
	"net/http"

	"fencepost/httpapi/wire"
)

// keyCalls describes the calls of the key-value store.
func keyCalls() []Call {
	key := wire.Key{Key: "reports/today", ValueBase64: new("aGVsbG8="), Version: 57, Token: 41, Watermark: 41, ContentType: "text/plain", Lease: "jobs/nightly"}
	return []Call{
		{
			Method:  http.MethodGet,
			Path:    "/v1/kv/{key}",
			ID:      "getKey",
			Tag:     "Keys",
			Summary: "Read a key",
			Description: "The answer is the bare value, or, with Accept: application/json, a document about it. The version is in ETag, the lease that the key belongs to in Fencing-Lease, " +
				"the token of the write that put the value in Fencing-Token, and the greatest token that was recorded for the key in Fencing-Watermark. Fencing-Watermark may be present even if the key has no value. " +
				"If-Match (412) and If-None-Match (304) follow RFC 9110. A move or a fence leaves the version alone, so a 304 has the current Fencing headers.",
			Answer:   key,
			Problems: []wire.Code{wire.CodeNotFound, wire.CodeVersionMismatch},
		},
		{
			Method:  http.MethodPut,
			Path:    "/v1/kv/{key}",
			ID:      "putKey",
			Tag:     "Keys",
			Summary: "Write a key, guarded",
			Description: "The body is the bare value, up to 512 KiB; Content-Range and Content-Encoding are refused. Its Content-Type is stored, except application/x-www-form-urlencoded, which curl -d sends for any data. " +
				"A key belongs to the lease that created it, and only that lease can change it, unless it was created as open. " +
				"The write is refused if the fencing token was released, if somebody else has acquired its lease since, if it expired over ten minutes ago, or if it is below the key's watermark. The checks and the write are atomic.",
			Request:  "*/*",
			Answer:   wire.Put{Key: "reports/today", Version: 57, Watermark: 41},
			Problems: writeProblems(),
		},
		{
			Method:      http.MethodDelete,
			Path:        "/v1/kv/{key}",
			ID:          "deleteKey",
			Tag:         "Keys",
			Summary:     "Delete a key, guarded",
			Description: "The key's watermark stays, so a token that was too old before is still refused.",
			Answer:      wire.Deleted{Key: "reports/today", Deleted: true, Watermark: 41},
			Problems:    writeProblems(),
		},
		{
			Method:   http.MethodPost,
			Path:     "/v1/kv/{key}/fence",
			ID:       "fenceKey",
			Tag:      "Keys",
			Summary:  "Raise a key's watermark",
			Answer:   wire.Fenced{Key: "reports/today", Watermark: 41},
			Problems: writeProblems(),
		},
		{
			Method:  http.MethodGet,
			Path:    "/v1/kv",
			ID:      "listKeys",
			Tag:     "Keys",
			Summary: "List keys in key order",
			Answer:  wire.Keys{Keys: []wire.Key{key}},
		},
		{
			Method:  http.MethodPost,
			Path:    "/v1/txn",
			ID:      "txn",
			Tag:     "Keys",
			Summary: "Write many keys, all or nothing",
			Description: "A refusal names the operation in op_index. Conditions and the guard go into the body, not into headers. To write keys of several leases, send tokens in place of token, and name the lease of each operation but a check. " +
				"The operation move gives a key to another lease (to), or opens it (open); all tokens must then be live, as with the guard held.",
			Request:  wire.TxnRequest{Token: 41, Ops: []wire.TxnOp{{Op: wire.OpPut, Key: "a", ValueBase64: new("aGVsbG8=")}, {Op: wire.OpCheck, Key: "b", IfVersion: new(uint64)}}},
			Answer:   wire.Txn{Version: 58, Results: []wire.TxnResult{{Op: wire.OpPut, Key: "a", Version: 58, Watermark: 41}, {Op: wire.OpCheck, Key: "b"}}},
			Problems: append([]wire.Code{wire.CodeNotFound}, writeProblems()...),
		},
		{
			Method:  http.MethodPost,
			Path:    "/v1/delete-prefix",
			ID:      "deletePrefix",
			Tag:     "Keys",
			Summary: "Delete keys by prefix, as an admin",
			Description: "It needs no fencing token, and deletes keys of any lease. " +
				"A deleted key keeps its watermark. It keeps its owning lease until that lease's present holders can no longer write. " +
				"One request is one atomic step: it looks at 1,000 keys, recently deleted ones included, and ends early at 8 MiB of values. " +
				"Until next is empty, repeat it with next as after, and with the as_of of the first answer. It works when the cluster is full. " +
				"400: the prefix matches keys of a stored Terraform state, but does not cover its name, as tf/net/ does with the state net. " +
				"Or the deletion would take only a part of a state, such as one that was being saved at as_of.",
			Request: wire.DeletePrefixRequest{Prefix: "reports/", DryRun: true},
			Answer: wire.DeletedPrefix{
				Count: 1, Bytes: 5, AsOf: 58, DryRun: true, Keys: []wire.MatchedKey{{Key: "reports/today", Version: 57, Bytes: 5, Lease: "jobs/nightly"}},
			},
			Problems: []wire.Code{wire.CodeKeyExpired, wire.CodeKeyReused, wire.CodeQuotaReached},
		},
	}
}

// writeProblems returns the error codes that every guarded write can have. CodeKeyExpired and CodeKeyReused are about
// the idempotency key, not the stored key.
func writeProblems() []wire.Code {
	return []wire.Code{
		wire.CodeKeyExpired, wire.CodeStaleToken, wire.CodeWrongLease, wire.CodeVersionMismatch,
		wire.CodeTokenNotIssued, wire.CodeKeyReused, wire.CodeTokenRequired, wire.CodeQuotaReached,
	}
}
