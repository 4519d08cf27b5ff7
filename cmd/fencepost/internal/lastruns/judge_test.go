package lastruns

import (
	"encoding/json"
	"os"
	"reflect"
	"testing"
	"time"

	"fencepost/httpapi/wire"
)

func TestJudgePassesTheSharedCases(t *testing.T) {
	type verdict struct {
		State            State
		Result           string
		Success, Counted time.Time
		Damaged          bool
		DurationMS       *int64 `json:"duration_ms"`
	}
	var cases []struct {
		Name, Lease string
		Record      json.RawMessage
		Want        *verdict
	}
	text, err := os.ReadFile("../../../../testdata/jobs/records.json")
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(text, &cases); err != nil || len(cases) == 0 {
		t.Fatalf("%d cases: %v", len(cases), err)
	}
	leases := map[string]*wire.Lease{"held": {Holders: []wire.Holder{{Token: 7}}}, "other": {Holders: []wire.Holder{{Token: 8}}}, "free": {}}
	now := time.Date(2026, 1, 5, 4, 0, 0, 0, time.UTC)
	for _, c := range cases {
		var got *verdict
		if v, ok := Judge(c.Record, leases[c.Lease]); ok {
			got = &verdict{State: v.State, Result: v.Result, Success: v.Success, Counted: v.Counted, Damaged: v.Damaged}
			if d, known := v.Duration(now); known {
				got.DurationMS = new(d.Milliseconds())
			}
		}
		if !reflect.DeepEqual(got, c.Want) {
			t.Errorf("%s: got %+v, want %+v", c.Name, got, c.Want)
		}
	}
}
