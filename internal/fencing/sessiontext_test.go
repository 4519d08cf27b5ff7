package fencing

import (
	"encoding/json"
	"os"
	"strings"
	"testing"
)

func TestAChangeToTheSessionIsFoundAsInAllLanguages(t *testing.T) {
	data, err := os.ReadFile("../../testdata/sql/sessions.json")
	if err != nil {
		t.Fatal(err)
	}
	var file struct {
		Gaps  []string
		Cases []struct {
			Text, Dialect string
			Changes       bool
		}
	}
	if err := json.Unmarshal(data, &file); err != nil || len(file.Cases) == 0 {
		t.Fatalf("read %d cases: %v", len(file.Cases), err)
	}
	for _, test := range file.Cases {
		texts := []string{test.Text}
		for _, gap := range file.Gaps {
			spread := gap + strings.ReplaceAll(test.Text, " ", gap) + gap
			texts = append(texts, strings.ToUpper(spread), strings.ToLower(spread))
		}
		for _, text := range texts {
			if got := changesSession(text, test.Dialect == "postgres"); got != test.Changes {
				t.Errorf("%q: got %v, want %v", text, got, test.Changes)
			}
		}
	}
}

func TestCommentsHideNoOtherStatement(t *testing.T) {
	if got := diagnosticsReadBy("/* a, b */ SHOW WARNINGS") | diagnosticsReadBy("SELECT ROW_COUNT/**/(\n)"); got != warnings|rowCount {
		t.Errorf("got the diagnostics %b", got)
	}
	if refuseIfNeedsTransaction("LOCK/**/t") == nil {
		t.Error("a LOCK is allowed outside a transaction")
	}
}

func TestTheBuiltInsAreThoseOfAllLanguages(t *testing.T) {
	data, err := os.ReadFile("../../testdata/sql/builtins.txt")
	if err != nil {
		t.Fatal(err)
	}
	want := "^(" + strings.Join(strings.Fields(string(data)), "|") + ")$"
	if got := builtIn.String(); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
