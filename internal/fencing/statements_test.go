package fencing

import (
	"encoding/json"
	"os"
	"slices"
	"testing"
)

func TestStatementsGetTheVerdictsThatAllLanguagesShare(t *testing.T) {
	verdicts := map[effect][]string{ // see testdata/sql/README.md
		keepsTransaction:  {"plain", "several", "setting", "set_transaction", "set_read_only", "release_savepoint", "rollback_to_savepoint"},
		mayEndTransaction: {"may_end", "ambiguous"},
		endsTransaction: {"may_end_midway", "begin", "commit", "rollback",
			"begin_with_settings", "commit_and_chain", "rollback_and_chain", "unfenceable"},
	}
	data, err := os.ReadFile("../../testdata/sql/statements.json")
	if err != nil {
		t.Fatal(err)
	}
	var file struct {
		Cases []struct{ Text, Dialect, Verdict string }
	}
	if err := json.Unmarshal(data, &file); err != nil || len(file.Cases) == 0 {
		t.Fatalf("read %d cases: %v", len(file.Cases), err)
	}
	for _, test := range file.Cases {
		for _, dialect := range []string{"postgres", "mysql"} {
			if test.Dialect != dialect && test.Dialect != "both" {
				continue
			}
			got := verdicts[effectOf(test.Text, dialect == "postgres")]
			if !slices.Contains(got, test.Verdict) {
				t.Errorf("%s, %q: got one of %v, want %s", dialect, test.Text, got, test.Verdict)
			}
		}
	}
}

func FuzzACommitIsFoundBeforeAnyText(f *testing.F) {
	for _, text := range []string{"$", "$a", "$$", "/*", "/*/", "--", "e'", `'\`, "/*M"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		for _, postgres := range []bool{true, false} {
			effectOf(text, postgres)
			if effectOf("COMMIT;"+text, postgres) != endsTransaction {
				t.Errorf("COMMIT is missed before %q", text)
			}
		}
	})
}
