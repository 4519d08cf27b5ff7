package lastruns

import (
	"cmp"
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
		DurationMS       *int64    `json:"duration_ms"`
		LateAt           time.Time `json:"late_at"`
		LateMS           *int64    `json:"late_ms"`
	}
	var cases []struct {
		Name, Lease string
		Now         time.Time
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
	for _, c := range cases {
		now := cmp.Or(c.Now, time.Date(2026, 1, 5, 4, 0, 0, 0, time.UTC))
		var got *verdict
		if v, ok := Judge(c.Record, leases[c.Lease]); ok {
			got = &verdict{State: v.State, Result: v.Result, Success: v.Success, Counted: v.Counted, Damaged: v.Damaged, LateAt: v.LateAt}
			if d, known := v.Duration(now); known {
				got.DurationMS = new(d.Milliseconds())
			}
			if d, late := v.Late(now); late {
				got.LateMS = new(d.Milliseconds())
			}
		}
		if !reflect.DeepEqual(got, c.Want) {
			t.Errorf("%s: got %+v, want %+v", c.Name, got, c.Want)
		}
	}
}
