package wire

// This file has the answers of /v1/history and /v1/refusals. A tenure is the period in which one token held a lease.
// A gap is a range of log entries for which the history may be incomplete.

// The states of a Tenure.
const (
	TenureHeld     = "held"     // the lease is still held
	TenureReleased = "released" // the lease was released, or its acquisition was cancelled
	TenureForced   = "forced"   // an admin released another principal's lease, or Terraform's force-unlock did
	TenureExpired  = "expired"  // the lease expired
	TenureRestored = "restored" // a restore or recovery ended it
	TenureUnknown  = "unknown"  // it ended within a gap of the history
)

// Why a history has a gap.
const (
	GapNotRecorded = "not_recorded" // none of the nodes that answered has records of these entries
	GapDropped     = "dropped"      // the records were deleted to make room for newer ones
	GapLimit       = "limit"        // the records exist, but exceed the request's limit
)

// What is missing in a gap.
const (
	MissingHolders  = "holders"
	MissingRefusals = "refusals"
	MissingBoth     = "both"
)

// History lists who held a lease, and which writes were refused. Its times come from the wall clock of the node that
// was the leader at the time.
type History struct {
	// The name of the lease.
	Name string `json:"name"`
	// The tenures of the lease, ordered by token, oldest first.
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

// Tenure is the period in which one token held a lease.
type Tenure struct {
	// The label that the holder gave in its acquire.
	Holder string `json:"holder"`
	// The holder's fencing token.
	Token uint64 `json:"token"`
	State string `json:"state" enum:"Tenure"`
	// When the lease was granted. Absent if that time falls in a gap of the history.
	Granted string `json:"granted,omitzero" jsonschema:"format=date-time"`
	// When the tenure ended. Absent if the lease is still held, or if that time falls in a gap of the history.
	Ended string `json:"ended,omitzero" jsonschema:"format=date-time"`
	// Index of the log entry that ended it.
	EndedIndex uint64 `json:"ended_index,omitzero"`
}

// Gap is a range of log entries for which the history may be incomplete.
type Gap struct {
	// Which part of the history may be incomplete.
	Missing string `json:"missing" enum:"Missing"`
	Reason  string `json:"reason" enum:"Gap"`
	// The index of the last entry before the gap. Absent if the gap reaches back to the beginning.
	AfterIndex uint64 `json:"after_index,omitzero"`
	// The time of the entry after_index. Absent if it is not known.
	From string `json:"from,omitzero" jsonschema:"format=date-time"`
	// The index of the last entry in the gap.
	ThroughIndex uint64 `json:"through_index"`
	// The time of the entry through_index. Absent if it is not known.
	Until string `json:"until,omitzero" jsonschema:"format=date-time"`
}
