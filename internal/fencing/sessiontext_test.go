package fencing

import (
	"encoding/json"
	"os"
	"testing"
)

func TestAChangeToTheSessionIsFoundAsInAllLanguages(t *testing.T) {
	data, err := os.ReadFile("../../testdata/sql/sessions.json")
	if err != nil {
		t.Fatal(err)
	}
	var file struct {
		Cases []struct {
			Text, Dialect string
			Changes       bool
		}
	}
	if err := json.Unmarshal(data, &file); err != nil || len(file.Cases) == 0 {
		t.Fatalf("read %d cases: %v", len(file.Cases), err)
	}
	for _, test := range file.Cases {
		if got := changesSession(test.Text, test.Dialect == "postgres"); got != test.Changes {
			t.Errorf("%q: got %v, want %v", test.Text, got, test.Changes)
		}
	}
}
