package wire

// FieldConfirmJump is the query parameter that confirms a very large jump. A restore raises the index above all
// earlier tokens, which is called a jump. If that would use up more than half of all possible tokens, the restore is
// refused without this parameter.
const FieldConfirmJump = "confirm_jump"

// ContentTypeBackup is the media type of a backup.
const ContentTypeBackup = "application/octet-stream"

// Restored is the answer to POST /v1/snapshot/restore.
type Restored struct {
	// Always true.
	Restored bool `json:"restored"`
	// The restore's index, which is the new floor. No earlier token is greater, and all later tokens are.
	Index uint64 `json:"index"`
	// The id of the cluster from which the backup was taken.
	ClusterID string `json:"cluster_id"`
	// The log index at which the backup was taken.
	BackupIndex uint64 `json:"backup_index"`
	// When the backup was taken, by the clock of the node that wrote it.
	Taken string `json:"taken" jsonschema:"format=date-time"`
	// The number of keys that have a value. Deleted keys are not counted.
	Keys uint64 `json:"keys"`
	// The size of the data, as the quota counts it.
	DataBytes uint64 `json:"data_bytes"`
	// How many of the backup's keys were renamed, because they began or ended with a space, which is not allowed.
	// 'fencepost snapshot inspect' lists them.
	RenamedKeys uint64 `json:"renamed_keys,omitzero"`
}

// BackupSavedRequest is the body of POST /v1/snapshot/saved.
type BackupSavedRequest struct {
	// The id of the cluster from which the backup was taken, as 'fencepost snapshot inspect' shows it.
	ClusterID string `json:"cluster_id" jsonschema:"minLength=1"`
	// The log index at which the backup was taken.
	Index uint64 `json:"index" jsonschema:"minimum=1"`
}

// BackupSaved is the answer to POST /v1/snapshot/saved.
type BackupSaved struct {
	// Always true.
	Recorded bool `json:"recorded"`
}
