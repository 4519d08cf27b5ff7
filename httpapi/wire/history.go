package wire

// How a tenure stands.
const (
	TenureHeld     = "held"     // it goes on
	TenureReleased = "released" // the lease was given back, or its acquisition was cancelled
	TenureForced   = "forced"   // an admin released another principal's lease, or Terraform's force-unlock did
	TenureExpired  = "expired"  // its time ran out
	TenureRestored = "restored" // a restore or recovery ended it
	TenureUnknown  = "unknown"  // it ended in a gap
)

// Why a history has a gap.
const (
	GapNotRecorded = "not_recorded" // no node that answered has recorded it
	GapDropped     = "dropped"      // it was deleted to make room for newer records
	GapLimit       = "limit"        // it is kept, but beyond the limit of the request
)

// What is missing in a gap.
const (
	MissingHolders  = "holders"
	MissingRefusals = "refusals"
	MissingBoth     = "both"
)

// History is who held a lease, and which writes were refused. Its times are by the wall clock of the node that led then.
type History struct {
	// The name of the lease.
	Name string `json:"name"`
	// By token, the oldest first.
	Holders []Tenure `json:"holders"`
	// Events of the kind refused, the oldest first: writes with the lease's tokens, to its keys, or to a key of this name.
	Refusals []Event `json:"refusals"`
	// Where records may be missing. Empty if the answer is complete.
	Gaps []Gap `json:"gaps"`
}

// Refusals are the newest refused writes.
type Refusals struct {
	// Events of the kind refused, the oldest first.
	Refusals []Event `json:"refusals"`
	// Where records may be missing. Empty if the answer is complete.
	Gaps []Gap `json:"gaps"`
}

// Tenure is the time that one token held a lease.
type Tenure struct {
	// The label that the holder gave in its acquire.
	Holder string `json:"holder"`
	// The holder's fencing token.
	Token uint64 `json:"token"`
	State string `json:"state" enum:"Tenure"`
	// When the lease was granted. Absent if that time falls in a gap of the history.
	Granted string `json:"granted,omitzero" jsonschema:"format=date-time"`
	// When it ended. Absent if it goes on, or if that time falls in a gap of the history.
	Ended string `json:"ended,omitzero" jsonschema:"format=date-time"`
	// Index of the log entry that ended it.
	EndedIndex uint64 `json:"ended_index,omitzero"`
}

// Gap is a range of entries of which something may be missing.
type Gap struct {
	// Which part of the history may be incomplete.
	Missing string `json:"missing" enum:"Missing"`
	Reason  string `json:"reason" enum:"Gap"`
	// The last entry before the gap; absent: it reaches back to the beginning.
	AfterIndex uint64 `json:"after_index,omitzero"`
	// The time of the entry after_index. Absent if it is not known.
	From string `json:"from,omitzero" jsonschema:"format=date-time"`
	// The last entry in the gap.
	ThroughIndex uint64 `json:"through_index"`
	// The time of the entry through_index. Absent if it is not known.
	Until string `json:"until,omitzero" jsonschema:"format=date-time"`
}
