package rundetails

import (
	"encoding/json"
	"slices"
	"time"
)

// LateAt takes a job's record as JSON, and returns the time from which the job counts as late, because a whole period
// has passed without a success. Each run may store that time in its field late_at. LateAt skips the runs in the state
// "trying" (still running, or failed), and reads the newest other run. It returns the zero time if there is no such
// run, or if the field is missing or malformed.
func LateAt(value []byte) time.Time {
	var record struct {
		Runs []struct {
			State  string
			LateAt json.RawMessage `json:"late_at"`
		}
	}
	if json.Unmarshal(value, &record) != nil {
		return time.Time{}
	}
	for _, run := range slices.Backward(record.Runs) {
		if run.State == "trying" {
			continue
		}
		var at time.Time
		if json.Unmarshal(run.LateAt, &at) != nil {
			return time.Time{}
		}
		return at
	}
	return time.Time{}
}
