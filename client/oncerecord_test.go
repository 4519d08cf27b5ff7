package client

import (
	"encoding/json"
	"os"
	"testing"
)

// Otherwise 'fencepost jobs' would pass a job that can't run, or fail one that can.
func TestOnceRefusesTheRecordsThatAreListedAsDamaged(t *testing.T) {
	var cases []struct {
		Name   string
		Record json.RawMessage
		Want   *struct{ Damaged bool }
	}
	text, err := os.ReadFile("../testdata/jobs/records.json")
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(text, &cases); err != nil || len(cases) == 0 {
		t.Fatalf("%d cases: %v", len(cases), err)
	}
	for _, c := range cases {
		_, err := parseOnceRecord(c.Record)
		if want := c.Want == nil || c.Want.Damaged; (err != nil) != want {
			t.Errorf("%s: got %v, want a refusal: %t", c.Name, err, want)
		}
	}
}
