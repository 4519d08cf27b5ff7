package rundetails

import (
	"encoding/json"
	"slices"
	"time"
)

// LateAt returns from when the job of a record is late. Only the newest run that counts can say that.
// The result is zero if it doesn't, or if its field is malformed.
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
