package wire

// FieldConfirmJump is the parameter that a restore lacks where it would use up more than
// half of all tokens.
const FieldConfirmJump = "confirm_jump"

// ContentTypeBackup is the media type of a backup.
const ContentTypeBackup = "application/octet-stream"

// Restored is the answer to POST /v1/snapshot/restore.
type Restored struct {
	Restored bool `json:"restored"`
	// Of the entry that did it, and the new floor: every token from before is at or below it, every later
	// one above.
	Index uint64 `json:"index"`
	// The cluster that the backup is of.
	ClusterID string `json:"cluster_id"`
	// The index that the backup is at.
	BackupIndex uint64 `json:"backup_index"`
	// When the backup was taken, by the clock of the node that wrote it.
	Taken string `json:"taken" jsonschema:"format=date-time"`
	// Also those that are only a watermark.
	Keys uint64 `json:"keys"`
	// As the data quota counts them.
	DataBytes uint64 `json:"data_bytes"`
	// How many of the backup's keys were renamed, because they began or ended with a space, which names may not.
	// 'fencepost snapshot inspect' lists them.
	RenamedKeys uint64 `json:"renamed_keys,omitzero"`
}

// BackupSavedRequest is the body of POST /v1/snapshot/saved.
type BackupSavedRequest struct {
	// The cluster that the backup is of, as 'fencepost snapshot inspect' shows it.
	ClusterID string `json:"cluster_id" jsonschema:"minLength=1"`
	// The index that the backup is at.
	Index uint64 `json:"index" jsonschema:"minimum=1"`
}

// BackupSaved is the answer to POST /v1/snapshot/saved.
type BackupSaved struct {
	Recorded bool `json:"recorded"`
}
