package wire

// The names of a mirror's server-sent events.
const (
	MirrorChanges = "changes" // its data is a Changes
	MirrorRefused = "refused" // it ends the mirror for good, and its data is a Problem
)

// Changes is a part of one step of a mirror. Apply all parts in order. After the last, your copy is a state that the
// cluster has had. Fields that are false or empty are omitted.
type Changes struct {
	// Empty your copy before you apply this part. That can also happen in the middle of a step.
	Reset bool `json:"reset,omitzero"`
	// With reset: the cluster's id. Indexes of different clusters can't be compared.
	ClusterID string `json:"cluster_id,omitzero"`
	// Keys that are new, or have a new value.
	Keys []MirroredKey `json:"keys,omitzero"`
	// Holders that were granted a lease. Your copy may have some of them already.
	Holders []MirroredHolder `json:"holders,omitzero"`
	// Keys that have no value any more. Your copy may never have had some of them.
	Deleted []string `json:"deleted,omitzero"`
	// Holders whose lease has ended. Your copy may never have had some of them. Leave out a lease without holders.
	Ended []EndedHolder `json:"ended,omitzero"`
	// The step ends with this part.
	Last bool `json:"last,omitzero"`
	// With last: the index at which the cluster had what your copy now has.
	Index uint64 `json:"index,omitzero"`
}

// MirroredKey is a key in a mirror.
type MirroredKey struct {
	// The name of the key.
	Key string `json:"key"`
	// The stored Content-Type; empty if none was given.
	ContentType string `json:"content_type"`
	// Index of the write that put the value.
	Version uint64 `json:"version" jsonschema:"minimum=1"`
	// The value, in standard base64 with padding.
	ValueBase64 string `json:"value_base64"`
}

// MirroredHolder is a holder of a lease in a mirror.
type MirroredHolder struct {
	// The name of the lease.
	Lease string `json:"lease"`
	// The holder's fencing token.
	Token uint64 `json:"token" jsonschema:"minimum=1"`
	// The label that the holder gave in its acquire.
	Holder string `json:"holder"`
	// The metadata that the holder gave in its acquire.
	Metadata map[string]string `json:"metadata"`
}

// EndedHolder names a holder that has left a mirror.
type EndedHolder struct {
	// The name of the lease.
	Lease string `json:"lease"`
	// The holder's fencing token.
	Token uint64 `json:"token" jsonschema:"minimum=1"`
}
