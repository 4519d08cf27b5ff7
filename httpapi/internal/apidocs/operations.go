package apidocs

import (
	"net/http"

	"fencepost/httpapi/wire"
)

// operationsCalls describes the calls for operators: backups, permissions, health checks and metrics.
// CodeKeyExpired and CodeKeyReused are about the idempotency key.
func operationsCalls() []Call {
	return []Call{
		{
			Method:  http.MethodGet,
			Path:    "/v1/snapshot",
			ID:      "backup",
			Tag:     "Operations",
			Summary: "Take a backup",
			Description: "A consistent backup of the guarded keys and their watermarks at one index, by the node asked. Its header has the cluster's id, the index and the time, and its end a checksum, " +
				"so a backup that was cut off is not taken for a whole one. It has every write that was acknowledged before the request: a node that cannot catch up with the leader refuses, unless consistency=stale. " +
				"A node that has applied nothing since its start refuses that, too. Leases are not in it.",
			Answer: wire.ContentTypeBackup,
		},
		{
			Method:  http.MethodPost,
			Path:    "/v1/snapshot/restore",
			ID:      "restore",
			Tag:     "Operations",
			Summary: "Restore a backup",
			Description: "Replaces all guarded keys and watermarks by the backup's, on all nodes by one entry. The body is verified whole before anything is touched, and until that entry the old contents are served: " +
				"a restore that breaks off changes nothing. The entry's index, which becomes the floor, is above every token that was issued before, here or where the backup is from, and at least 2^22 for each second since 2020. " +
				"All leases are over (lease_lost, restored) and their tokens are refused on every key; a name is granted again when its last holder's time and grace would have been over. " +
				"Waits end with cancelled, and watchers get the event restored. Another cluster's backup needs force. " +
				"A retry with the same Idempotency-Key gets the first outcome. It is refused (422) if it has another backup, or another value of above.",
			Request:  wire.ContentTypeBackup,
			Answer:   wire.Restored{Restored: true, Index: 4194304, ClusterID: "6f1d09aa", BackupIndex: 57, Taken: "2026-01-02T03:04:05Z", Keys: 12, DataBytes: 4096},
			Problems: []wire.Code{wire.CodeOtherCluster, wire.CodeKeyExpired, wire.CodeKeyReused, wire.CodeQuotaReached},
		},
		{
			Method:      http.MethodPost,
			Path:        "/v1/snapshot/saved",
			ID:          "backupSaved",
			Tag:         "Operations",
			Summary:     "Record that a backup was stored",
			Description: "Sets fencepost_last_backup_timestamp_seconds on all nodes. Send it once the backup is verified and on disk, as `fencepost snapshot save` does.",
			Problems:    []wire.Code{wire.CodeKeyReused},
			Request:     wire.BackupSavedRequest{ClusterID: "c1", Index: 41},
			Answer:      wire.BackupSaved{Recorded: true},
		},
		{
			Method:      http.MethodGet,
			Path:        "/v1/whoami",
			ID:          "whoami",
			Tag:         "Operations",
			Summary:     "What you may do",
			Description: "The caller's permissions, according to the permissions file of the node that answers.",
			Answer:      wire.Caller{Principal: "payroll", Read: []string{"salary/"}, Acquire: []string{"payroll"}, Write: []string{"salary/"}},
		},
		{
			Method:   http.MethodGet,
			Path:     "/livez",
			ID:       "live",
			Tag:      "Operations",
			Summary:  "Liveness check",
			Answer:   contentTypeText,
			Problems: []wire.Code{wire.CodeNotLive},
		},
		{
			Method:   http.MethodGet,
			Path:     "/readyz",
			ID:       "ready",
			Tag:      "Operations",
			Summary:  "May requests be sent here?",
			Answer:   contentTypeText,
			Problems: []wire.Code{wire.CodeNotReady, wire.CodeShuttingDown},
		},
		{
			Method:  http.MethodGet,
			Path:    "/metrics",
			ID:      "metrics",
			Tag:     "Operations",
			Summary: "Prometheus metrics",
			Answer:  "*/*",
		},
	}
}
