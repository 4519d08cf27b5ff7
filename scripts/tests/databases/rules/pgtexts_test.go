package rules

import (
	"encoding/json"
	"errors"
	"os"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"fencepost/guard"
	"fencepost/scripts/tests/databases/internal/dbserver"
	"fencepost/scripts/tests/databases/internal/must"
)

// The adapters' classifiers are tested with the same cases. See testdata/sql/README.md.
func TestPostgresReadsTheSharedTextsAsTheClassifiersDo(t *testing.T) {
	const syntaxError = "42601"
	var file struct {
		Cases []struct {
			Text, Verdict string
			Runs          *bool
		}
	}
	if err := json.Unmarshal(must.Get(os.ReadFile("../../../../testdata/sql/statements.json")), &file); err != nil {
		t.Fatal(err)
	}
	server := dbserver.Start(t, guard.Postgres)
	conn := must.Get(pgconn.Connect(t.Context(), server.Source(server.Port)))
	defer conn.Close(t.Context())

	sent := 0
	for _, test := range file.Cases {
		if test.Runs == nil {
			continue
		}
		sent++
		must.Get(conn.Exec(t.Context(), "ROLLBACK; BEGIN").ReadAll())

		_, err := conn.Exec(t.Context(), test.Text).ReadAll()

		refusal, refused := errors.AsType[*pgconn.PgError](err)
		ended := conn.TxStatus() == 'I'
		switch {
		case !*test.Runs:
			if !refused || refusal.Code != syntaxError {
				t.Errorf("%q: got %v, want a syntax error", test.Text, err)
			}
		case err != nil:
			t.Errorf("%q: %v", test.Text, err)
		case ended == (test.Verdict == "plain"):
			t.Errorf("%q is %s, but the server says that the transaction has ended: %v", test.Text, test.Verdict, ended)
		}
	}
	if sent == 0 {
		t.Error("no case has the field runs")
	}
}
