package fencing

import (
	"encoding/json"
	"os"
	"testing"
)

func TestALockBeforeTheSnapshotIsFoundAsInAllLanguages(t *testing.T) {
	names := map[opening]string{neitherFirst: "neither", lockFirst: "lock", snapshotFirst: "snapshot"}
	data, err := os.ReadFile("../../testdata/sql/locks.json")
	if err != nil {
		t.Fatal(err)
	}
	var file struct {
		Cases []struct{ Text, First string }
	}
	if err := json.Unmarshal(data, &file); err != nil || len(file.Cases) == 0 {
		t.Fatalf("read %d cases: %v", len(file.Cases), err)
	}
	for _, test := range file.Cases {
		if got := names[openingOf(test.Text)]; got != test.First {
			t.Errorf("%q: got %s, want %s", test.Text, got, test.First)
		}
	}
}
