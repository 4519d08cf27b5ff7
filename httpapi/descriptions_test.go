package httpapi

import (
	"net/http"
	"slices"
	"testing"

	"fencepost/httpapi/wire"
)

// described is a call of the API, with what openapi.json and the reference say of it.
type described struct {
	operation
	id, tag, summary, description string
	// request and answer are examples of the documents, or the media type of what is none.
	request, answer any
	problems        []wire.Code // beside those of all calls
}

func TestEveryOperationIsDescribed(t *testing.T) {
	same := func(o operation, d described) bool { return o.method == d.method && o.path == d.path }
	if !slices.EqualFunc(operations(handlers{}), descriptions(), same) {
		t.Error("descriptions must have the calls of operations, in the same order")
	}
}

func TestAnIncompleteOperationDoesNotStart(t *testing.T) {
	for part, remove := range map[string]func(*operation){
		"permission": func(o *operation) { o.need = nil },
		"class":      func(o *operation) { o.class = 0 },
		"body":       func(o *operation) { o.body = nil },
	} {
		all := operations(handlers{})
		remove(&all[0])
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("a router was made of an operation without a %s", part)
				}
			}()
			newRouter(newMetrics(""), all)
		}()
	}
}

func descriptions() []described {
	all := operations(handlers{})
	route := func(method, path string) operation {
		return all[slices.IndexFunc(all, func(o operation) bool { return o.method == method && o.path == path })]
	}
	held := wire.Holder{Holder: "worker-1", Token: 41, TTLMS: 10000, ExpiresInMS: 8211, Renewals: 3, Take: 1}
	lease := wire.Lease{
		Name: "jobs/nightly", Held: true, Holder: "worker-1", Token: 41, TTLMS: 10000, ExpiresInMS: 8211, Renewals: 3,
		LastToken: 41, Slots: 1, Holders: []wire.Holder{held},
	}
	key := wire.Key{Key: "reports/today", ValueBase64: new("aGVsbG8="), Version: 57, Token: 41, Watermark: 41, ContentType: "text/plain", Lease: "jobs/nightly"}
	lock := wire.TerraformLock{ID: "0b2d5a3e-5f0c-4f0e-9a51-8c1f3f6f2f11", Operation: "OperationTypeApply", Who: "alice@laptop"}
	refused := wire.Event{
		Index: 58, Kind: wire.EventRefused, Time: "2026-01-02T03:04:05.678Z", Key: "reports/today", Holder: "worker-2", Token: 17, Lease: "jobs/nightly", Watermark: 41,
		Reason: wire.ReasonNotOnRecord, WriterLease: "jobs/nightly", CurrentHolder: "worker-1", CurrentToken: 41,
	}
	fenced := []wire.Code{
		wire.CodeKeyExpired, wire.CodeStaleToken, wire.CodeWrongLease, wire.CodeVersionMismatch,
		wire.CodeTokenNotIssued, wire.CodeKeyReused, wire.CodeTokenRequired, wire.CodeQuotaReached,
	}
	return []described{
		{
			operation: route(http.MethodPost, "/v1/leases/{name}/acquire"),
			id:        "acquire", tag: "Leases", summary: "Acquire a lease",
			description: "The token is the index of the entry that granted the lease. So of two acquisitions, also of different leases, the later one has the greater token. " +
				"With wait_ms the request waits in a queue, first come, first served, also across a failover. If the connection breaks, repeat the request with the same Idempotency-Key: it keeps its place. " +
				"A waiter whose client does not come back within 2 s is cancelled. If the lease has already ended when a retry arrives, the retry gets 409 lease_lost.",
			request: wire.AcquireRequest{Holder: "worker-1", TTLMS: 10000, Metadata: map[string]string{"host": "10.0.0.7"}},
			answer: wire.Acquired{
				Name: "jobs/nightly", Holder: "worker-1", Token: 41, TTLMS: 10000, ExpiresInMS: 10000, PreviousToken: 17, OldestToken: 41,
				Slots: 1, Take: 1, Metadata: map[string]string{"host": "10.0.0.7"},
			},
			problems: []wire.Code{wire.CodeLeaseHeld, wire.CodeSlotsDiffer, wire.CodeCancelled, wire.CodeLeaseLost, wire.CodeKeyExpired, wire.CodeKeyReused, wire.CodeQuotaReached, wire.CodeQueueFull},
		},
		{
			operation: route(http.MethodPost, "/v1/leases/{name}/renew"),
			id:        "renew", tag: "Leases", summary: "Renew a lease",
			description: "A renewal never shortens a lease. It is safe to retry, so it needs no Idempotency-Key, and the cluster remembers none for it.",
			request:     wire.RenewRequest{Token: 41},
			answer:      wire.Renewed{Name: "jobs/nightly", Token: 41, TTLMS: 10000, ExpiresInMS: 10000},
			problems:    []wire.Code{wire.CodeLeaseLost},
		},
		{
			operation: route(http.MethodPost, "/v1/leases/{name}/release"),
			id:        "release", tag: "Leases", summary: "Release a lease",
			request:  wire.ReleaseRequest{Token: 41},
			answer:   wire.Released{Released: true},
			problems: []wire.Code{wire.CodeKeyExpired, wire.CodeKeyReused},
		},
		{
			operation: route(http.MethodPost, "/v1/leases/{name}/cancel"),
			id:        "cancel", tag: "Leases", summary: "Cancel an acquire",
			description: "Send the Idempotency-Key of the acquire that you give up. If it is waiting, it leaves the queue. If it was granted, the lease is released. If it has not arrived yet, it will be refused with cancelled. " +
				"Afterwards, use neither that idempotency key nor the lease. " +
				"An operator can send the ticket of a waiter instead. That wait ends as if it had timed out. If the waiter has got the lease in the meantime, it keeps it.",
			request:  wire.CancelRequest{Ticket: 57},
			answer:   wire.Cancelled{Cancelled: true},
			problems: []wire.Code{wire.CodeKeyExpired, wire.CodeQuotaReached},
		},
		{
			operation: route(http.MethodGet, "/v1/leases/{name}"),
			id:        "getLease", tag: "Leases", summary: "Read a lease",
			answer:   lease,
			problems: []wire.Code{wire.CodeNotFound},
		},
		{
			operation: route(http.MethodGet, "/v1/leases"),
			id:        "listLeases", tag: "Leases", summary: "List leases in name order",
			answer: wire.Leases{Leases: []wire.Lease{lease}},
		},
		{
			operation: route(http.MethodPost, "/v1/renew"),
			id:        "renewMany", tag: "Leases", summary: "Renew many leases",
			description: "Each renewal has its own result, in the order of the request.",
			request:     wire.RenewManyRequest{Leases: []wire.Renewal{{Name: "a", Token: 41}, {Name: "b", Token: 12}}},
			answer: wire.RenewedMany{Results: []wire.RenewResult{
				{Name: "a", Token: 41, ExpiresInMS: 10000}, {Name: "b", Token: 12, Code: wire.CodeLeaseLost, Reason: wire.ReasonSuperseded},
			}},
		},
		{
			operation: route(http.MethodPost, "/v1/unblock"),
			id:        "unblock", tag: "Leases", summary: "End the wait after a restore",
			description: "After a restore or recovery, each lease from before blocks its name until its time and grace would have ended, because its holder may still be at work. " +
				"This ends that wait, and waiters get the lease in order. Make sure that the former holders have stopped. It never ends a lease that was granted since.",
			problems: []wire.Code{wire.CodeKeyReused},
			request:  wire.UnblockRequest{Name: "nightly-job"},
			answer:   wire.Unblocked{Count: 1, Leases: []wire.BlockedLease{{Name: "nightly-job", Holder: "worker-1", BlockedMS: 86_000_000}}},
		},
		{
			operation: route(http.MethodGet, "/v1/kv/{key}"),
			id:        "getKey", tag: "Keys", summary: "Read a key",
			description: "The answer is the bare value, or, with Accept: application/json, a document about it. The version is in ETag, the lease that the key belongs to in Fencing-Lease, " +
				"the token of the write that put the value in Fencing-Token, and the greatest token that was recorded for the key in Fencing-Watermark. Fencing-Watermark may be present even if the key has no value. " +
				"If-Match (412) and If-None-Match (304) follow RFC 9110. A move or a fence leaves the version alone, so a 304 has the current Fencing headers.",
			answer:   key,
			problems: []wire.Code{wire.CodeNotFound, wire.CodeVersionMismatch},
		},
		{
			operation: route(http.MethodPut, "/v1/kv/{key}"),
			id:        "putKey", tag: "Keys", summary: "Write a key, guarded",
			description: "The body is the bare value, up to 512 KiB; Content-Range and Content-Encoding are refused. Its Content-Type is stored, except application/x-www-form-urlencoded, which curl -d sends for any data. " +
				"A key belongs to the lease that created it, and only that lease can change it, unless it was created as open. " +
				"The write is refused if the fencing token was released, if somebody else has acquired its lease since, if it expired over ten minutes ago, or if it is below the key's watermark. The checks and the write are atomic.",
			request:  "*/*",
			answer:   wire.Put{Key: "reports/today", Version: 57, Watermark: 41},
			problems: fenced,
		},
		{
			operation: route(http.MethodDelete, "/v1/kv/{key}"),
			id:        "deleteKey", tag: "Keys", summary: "Delete a key, guarded",
			description: "The key's watermark stays, so a token that was too old before is still refused.",
			answer:      wire.Deleted{Key: "reports/today", Deleted: true, Watermark: 41},
			problems:    fenced,
		},
		{
			operation: route(http.MethodPost, "/v1/kv/{key}/fence"),
			id:        "fenceKey", tag: "Keys", summary: "Raise a key's watermark",
			answer:   wire.Fenced{Key: "reports/today", Watermark: 41},
			problems: fenced,
		},
		{
			operation: route(http.MethodGet, "/v1/kv"),
			id:        "listKeys", tag: "Keys", summary: "List keys in key order",
			answer: wire.Keys{Keys: []wire.Key{key}},
		},
		{
			operation: route(http.MethodPost, "/v1/txn"),
			id:        "txn", tag: "Keys", summary: "Write many keys, all or nothing",
			description: "A refusal names the operation in op_index. Conditions and the guard go into the body, not into headers. To write keys of several leases, send tokens in place of token, and name the lease of each operation but a check. " +
				"The operation move gives a key to another lease (to), or opens it (open); all tokens must then be live, as with the guard held.",
			request:  wire.TxnRequest{Token: 41, Ops: []wire.TxnOp{{Op: wire.OpPut, Key: "a", ValueBase64: new("aGVsbG8=")}, {Op: wire.OpCheck, Key: "b", IfVersion: new(uint64)}}},
			answer:   wire.Txn{Version: 58, Results: []wire.TxnResult{{Op: wire.OpPut, Key: "a", Version: 58, Watermark: 41}, {Op: wire.OpCheck, Key: "b"}}},
			problems: append([]wire.Code{wire.CodeNotFound}, fenced...),
		},
		{
			operation: route(http.MethodPost, "/v1/delete-prefix"),
			id:        "deletePrefix", tag: "Keys", summary: "Delete keys by prefix, as an admin",
			description: "It needs no fencing token, and deletes keys of any lease. Their watermarks stay, and so do their owners, for as long as a token that these have now can write. " +
				"One request is one atomic step: it looks at 1,000 keys, recently deleted ones included, and ends early at 8 MiB of values. " +
				"Until next is empty, repeat it with next as after, and with the as_of of the first answer. It works when the cluster is full.",
			request: wire.DeletePrefixRequest{Prefix: "reports/", DryRun: true},
			answer: wire.DeletedPrefix{
				Count: 1, Bytes: 5, AsOf: 58, DryRun: true, Keys: []wire.MatchedKey{{Key: "reports/today", Version: 57, Bytes: 5, Lease: "jobs/nightly"}},
			},
			problems: []wire.Code{wire.CodeKeyExpired, wire.CodeKeyReused, wire.CodeQuotaReached},
		},
		{
			operation: route(http.MethodGet, terraformPath+"{name}"),
			id:        "getState", tag: "Terraform", summary: "Read a state", description: "For the backend http of Terraform and OpenTofu. With Accept-Encoding: gzip, it may come compressed.",
			answer: contentTypeJSON, problems: []wire.Code{wire.CodeNotFound},
		},
		{
			operation: route(http.MethodPost, terraformPath+"{name}"),
			id:        "putState", tag: "Terraform", summary: "Save a state under its lock",
			description: "Up to 43 MiB, which fits an encrypted state of 32 MiB. A repetition succeeds without effect. 409 lease_lost: the lock has ended, and the state was not saved.",
			request:     contentTypeJSON, answer: wire.Put{Key: "tf/network/0", Version: 57, Watermark: 41},
			problems: append([]wire.Code{wire.CodeLeaseLost}, fenced...),
		},
		{
			operation: route(http.MethodDelete, terraformPath+"{name}"),
			id:        "deleteState", tag: "Terraform", summary: "Delete a state and its earlier ones",
			description: "Without ID, it takes the lock for a moment, and needs permission to acquire. 409 lease_held: somebody has the lock. 405: the request has a body or Content-MD5, as an unlock by Terraform with unlock_method set to DELETE has.",
			answer:      wire.Deleted{Key: "tf/network", Deleted: true, Watermark: 41},
			problems:    append([]wire.Code{wire.CodeLeaseHeld, wire.CodeLeaseLost, wire.CodeSlotsDiffer}, fenced...),
		},
		{
			operation: route(methodLock, terraformPath+"{name}"),
			id:        "lockState", tag: "Terraform", summary: "Lock a state",
			description: "The lock is the lease tf/{name}. If somebody else has it, the answer is 423, with that holder's lock. Repeated with the same ID it succeeds while the lock lasts. If the body has an RFC 3339 time in Created, as Terraform sends, the same body gets 423 for ten minutes after the lock has ended. Any other body locks again.",
			request:     lock, answer: lock, problems: []wire.Code{wire.CodeSlotsDiffer, wire.CodeQuotaReached},
		},
		{
			operation: route(methodUnlock, terraformPath+"{name}"),
			id:        "unlockState", tag: "Terraform", summary: "Unlock a state",
			description: "Without a body, it ends the lock whoever has it. That is what terraform force-unlock sends. lease_held: a lock from before a restore blocks the state, which only POST /v1/unblock ends.",
			request:     lock, answer: wire.Released{Released: true}, problems: []wire.Code{wire.CodeLeaseLost, wire.CodeLeaseHeld},
		},
		{
			operation: route(http.MethodGet, "/v1/watch"),
			id:        "watch", tag: "Watch", summary: "Watch events as they happen",
			description: "A stream of server-sent events from the node asked, in index order and without a gap. The name of an event is its kind, its data an Event document. " +
				"Only the last event of an entry has an id, its index: after a resume with Last-Event-ID all events of an entry may come again. " +
				"The stream begins with an id, and a quiet one has a bare id every 10 s. To watch what happens after a list, use the Fencepost-Index of its first page + 1 as from. " +
				"A node that has lost the leader, or shuts down, ends its streams: resume at another. " +
				"A watch that was too slow ends with the event compacted, whose data is a Compacted document: list again.",
			answer:   wire.ContentTypeEvents,
			problems: []wire.Code{wire.CodeCompacted},
		},
		{
			operation: route(http.MethodGet, "/v1/history/{name}"),
			id:        "getHistory", tag: "History", summary: "Read who held a lease, and its refused writes",
			description: "The newest holders and refusals, up to limit of each; present holders always. A name that was never used has empty lists. " +
				"The node asked answers once it has caught up with the leader, and fills its gaps from the other nodes. With Fencepost-Route: local it doesn't ask them. " +
				"It needs the permission to read or watch the name. Keys and leases in a refusal that you may not see are left out.",
			answer: wire.History{
				Name: "jobs/nightly", Refusals: []wire.Event{refused}, Gaps: []wire.Gap{},
				Holders: []wire.Tenure{
					{Holder: "worker-2", Token: 17, State: wire.TenureExpired, Granted: "2026-01-02T03:00:00.120Z", Ended: "2026-01-02T03:04:00.250Z", EndedIndex: 40},
					{Holder: "worker-1", Token: 41, State: wire.TenureHeld, Granted: "2026-01-02T03:04:00.252Z"},
				},
			},
		},
		{
			operation: route(http.MethodGet, "/v1/refusals"),
			id:        "listRefusals", tag: "History", summary: "List the newest refused writes",
			description: "A refused write is listed if its key, the lease that owns the key, or the writer's lease begins with prefix. It is answered like the history of a lease.",
			answer:      wire.Refusals{Refusals: []wire.Event{refused}, Gaps: []wire.Gap{}},
		},
		{
			operation: route(http.MethodGet, wire.StreamPath),
			id:        "stream", tag: "Stream", summary: "Open a stream of operations",
			description: "With Connection: Upgrade and Upgrade: fencepost/1, the leader answers 101. Then the client sends StreamRequest documents, and gets StreamAnswer documents in any order, one in each line. " +
				"Every operation is also a plain request.",
		},
		{
			operation: route(http.MethodGet, "/v1/cluster"),
			id:        "cluster", tag: "Cluster", summary: "Status of the cluster",
			description: "As the leader sees it; without a leader, or with consistency=stale, as the node asked does. " +
				"With consistency=stale and the header Prefer: return=minimal, it only lists the other members and does not probe them, which is cheap enough to poll.",
			answer: wire.Cluster{
				ClusterID: "6f1d09aa", Leader: "n1", Term: 4, Index: 57, ClockMS: 3600000,
				Nodes: []wire.Node{{Name: "n1", ID: "n1-6f1d", RaftAddr: "10.0.0.1:7101", HTTPAddr: "10.0.0.1:7001", Role: wire.RoleVoter, Leader: true, Healthy: true, AppliedIndex: 57}},
			},
		},
		{
			operation: route(http.MethodPost, "/v1/cluster/members"),
			id:        "join", tag: "Cluster", summary: "Make a node a member, or correct its record",
			description: "The member may still be catching up when this is answered. not_eligible: its version is older than the log format that the cluster uses.",
			request:     wire.JoinRequest{Name: "n4", ID: "n4-09aa", RaftAddr: "10.0.0.4:7101", HTTPAddr: "10.0.0.4:7001", Voter: true},
			answer:      wire.Joined{Joined: true},
			problems:    []wire.Code{wire.CodeNameInUse, wire.CodeNotEligible, wire.CodeRemoved, wire.CodeUnproven, wire.CodeWrongCluster},
		},
		{
			operation: route(http.MethodDelete, "/v1/cluster/members/{name}"),
			id:        "removeMember", tag: "Cluster", summary: "End the membership of a node",
			description: "A leader that is to be removed hands leadership over first. The node stops taking part, says so in /readyz, and joins again only with an empty data directory. " +
				"You can retry it: a 404 then means that the node is removed. With force, the node is removed even if the healthy voters that remain are no majority.",
			answer:   wire.MemberRemoved{Removed: true, Name: "n3"},
			problems: []wire.Code{wire.CodeNotFound, wire.CodeLosesQuorum, wire.CodeNotEligible},
		},
		{
			operation: route(http.MethodPost, "/v1/cluster/transfer"),
			id:        "transfer", tag: "Cluster", summary: "Hand leadership over",
			description: "Without a target, the voter whose log is most up to date becomes the leader. If you retry such a request after a 504, leadership may move a second time.",
			request:     wire.TransferRequest{To: "n2"},
			answer:      wire.Transferred{Leader: "n2"},
			problems:    []wire.Code{wire.CodeNotFound, wire.CodeNotEligible},
		},
		{
			operation: route(http.MethodGet, "/v1/cluster/formation"),
			id:        "formation", tag: "Cluster", summary: "What nodes tell each other", description: "Not for clients.",
			answer: contentTypeJSON,
		},
		{
			operation: route(http.MethodGet, "/v1/snapshot"),
			id:        "backup", tag: "Operations", summary: "Take a backup",
			description: "A consistent backup of the guarded keys and their watermarks at one index, by the node asked. Its header has the cluster's id, the index and the time, and its end a checksum, " +
				"so a backup that was cut off is not taken for a whole one. It has every write that was acknowledged before the request: a node that cannot catch up with the leader refuses, unless consistency=stale. Leases are not in it.",
			answer: wire.ContentTypeBackup,
		},
		{
			operation: route(http.MethodPost, "/v1/snapshot/restore"),
			id:        "restore", tag: "Operations", summary: "Restore a backup",
			description: "Replaces all guarded keys and watermarks by the backup's, on all nodes by one entry. The body is verified whole before anything is touched, and until that entry the old contents are served: " +
				"a restore that breaks off changes nothing. The entry's index, which becomes the floor, is above every token that was issued before, here or where the backup is from, and at least 2^22 for each second since 2020. " +
				"All leases are over (lease_lost, restored) and their tokens are refused on every key; a name is granted again when its last holder's time and grace would have been over. " +
				"Waits end with cancelled, and watchers get the event restored. Another cluster's backup needs force. " +
				"A retry with the same Idempotency-Key gets the first outcome. It is refused (422) if it has another backup, or another value of above.",
			request:  wire.ContentTypeBackup,
			answer:   wire.Restored{Restored: true, Index: 4194304, ClusterID: "6f1d09aa", BackupIndex: 57, Taken: "2026-01-02T03:04:05Z", Keys: 12, DataBytes: 4096},
			problems: []wire.Code{wire.CodeOtherCluster, wire.CodeKeyExpired, wire.CodeKeyReused, wire.CodeQuotaReached},
		},
		{
			operation: route(http.MethodPost, "/v1/snapshot/saved"),
			id:        "backupSaved", tag: "Operations", summary: "Record that a backup was stored",
			description: "Sets fencepost_last_backup_timestamp_seconds on all nodes. Send it once the backup is verified and on disk, as `fencepost snapshot save` does.",
			problems:    []wire.Code{wire.CodeKeyReused},
			request:     wire.BackupSavedRequest{ClusterID: "c1", Index: 41},
			answer:      wire.BackupSaved{Recorded: true},
		},
		{
			operation: route(http.MethodGet, "/v1/whoami"),
			id:        "whoami", tag: "Operations", summary: "What you may do",
			description: "The caller's permissions, according to the permissions file of the node that answers.",
			answer:      wire.Caller{Principal: "payroll", Read: []string{"salary/"}, Acquire: []string{"payroll"}, Write: []string{"salary/"}},
		},
		{
			operation: route(http.MethodGet, "/livez"),
			id:        "live", tag: "Operations", summary: "Liveness check",
			answer: contentTypeText, problems: []wire.Code{wire.CodeNotLive},
		},
		{
			operation: route(http.MethodGet, "/readyz"),
			id:        "ready", tag: "Operations", summary: "May requests be sent here?",
			answer: contentTypeText, problems: []wire.Code{wire.CodeNotReady, wire.CodeShuttingDown},
		},
		{
			operation: route(http.MethodGet, "/metrics"),
			id:        "metrics", tag: "Operations", summary: "Prometheus metrics", answer: "*/*",
		},
		{
			operation: route(http.MethodGet, "/"),
			id:        "home", tag: "Web page", summary: "Go to the web page",
		},
		{
			operation: route(http.MethodGet, "/ui"),
			id:        "homeWithoutSlash", tag: "Web page", summary: "Go to the web page",
		},
		{
			operation: route(http.MethodGet, "/ui/"),
			id:        "webPage", tag: "Web page", summary: "The web page",
			description: "Its files are the same for everybody, and tell nothing of the cluster but its addresses. The page gets its data from the API, with the viewer's auth token.",
			answer:      "text/html",
		},
		{
			operation: route(http.MethodGet, "/ui/static/{file}"),
			id:        "webPagePart", tag: "Web page", summary: "A part of the web page", answer: "*/*", problems: []wire.Code{wire.CodeNotFound},
		},
		{
			operation: route(http.MethodGet, "/v1/openapi.json"),
			id:        "openAPI", tag: "Operations", summary: "This document", answer: contentTypeJSON,
		},
	}
}
