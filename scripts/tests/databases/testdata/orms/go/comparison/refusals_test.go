package comparison

import (
	"slices"
	"testing"

	"github.com/jackc/pgx/v5/stdlib"

	"fencepost/guard"
)

func TestARemainingDifferenceNamesTheFenceAndTheWayOut(t *testing.T) {
	waysOut := map[string]string{
		"SHOW WARNINGS":                                "one transaction",
		"select row_count()":                           "one transaction",
		"SELECT FOUND_ROWS()":                          "one transaction",
		"SELECT @@session.warning_count":               "one transaction",
		"SET TRANSACTION ISOLATION LEVEL SERIALIZABLE": "original pool",
	}
	if isPostgres {
		waysOut = map[string]string{
			"VACUUM #":                      "original pool",
			"DO $$ BEGIN COMMIT; END $$":    "original pool",
			"LOCK #":                        "call Begin",
			"SAVEPOINT a":                   "call Begin",
			"DECLARE c CURSOR FOR SELECT 1": "call Begin",

			"DECLARE c CURSOR FOR SELECT 1 AS threshold": "call Begin",
			"DECLARE c CURSOR WITHOUT HOLD FOR SELECT 1": "call Begin",
		}
	}
	eachAdapter(t, func(t *testing.T, open opener) {
		w := newWorld(t)
		db := open(w, 1)
		for text, wayOut := range waysOut {
			w.want(db.exec(text), "fence", wayOut)
		}
		w.want(db.exec("SELECT 'ROW_COUNT()' AS row_count, 1 AS warning_count"))
		w.want(db.exec(either("LOCK #; SELECT 1", "DO 1; SHOW WARNINGS")))
		if isPostgres {
			w.want(db.exec("declare c binary no scroll cursor with /* for later */ hold for select 1"))
		}
	})
}

func TestAnIsolationLevelAsTextNamesBeginTx(t *testing.T) {
	needPostgres(t)
	w := newWorld(t)
	tx := must(w.bindSQL(w.sqlPool()).Begin())
	defer tx.Rollback()
	w.want(errorOf(tx.Exec("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")), "fence", "BeginTx")
}

func TestRawIsFenced(t *testing.T) {
	needPostgres(t)
	w := newWorld(t)
	conn := must(w.bindSQL(w.sqlPool()).Conn(w.ctx))
	defer conn.Close()
	w.want(copyRow(w, conn, 1))

	tx := must(conn.BeginTx(w.ctx, nil))
	commit := func(driverConn any) error { return errorOf(driverConn.(*stdlib.Conn).Conn().Exec(w.ctx, "COMMIT")) }
	w.want(guard.Raw(w.ctx, conn, commit), "has ended the fenced transaction")
	w.want(copyRow(w, conn, 2), "has ended the fenced transaction")
	w.want(tx.Rollback())

	w.replace()
	w.want(copyRow(w, conn, 4), "lost")
	w.wantSum(1)
}

func TestPgxsConnectionIsUselessAfterARefusal(t *testing.T) {
	needPostgres(t)
	w := newWorld(t)
	db := w.bindPgx(w.pgxPool(""))
	early, late := must(db.Begin(w.ctx)), must(db.Begin(w.ctx))
	defer early.Rollback(w.ctx)
	defer late.Rollback(w.ctx)
	conn := early.Conn()
	w.lease.lose()
	w.want(errorOf(early.Exec(w.ctx, "SELECT 1")), "lost")
	w.want(errorOf(late.Exec(w.ctx, "SELECT 1")), "lost")

	w.want(errorOf(conn.Exec(w.ctx, w.sql(addToRow), 1)), "closed")
	w.want(errorOf(late.Conn().Exec(w.ctx, w.sql(addToRow), 1)), "closed")
	w.wantSum(0)
}

func TestAnArrayScansIntoASlice(t *testing.T) {
	needPostgres(t)
	w := newWorld(t)
	var got []string
	w.want(w.bindSQL(w.sqlPool()).QueryRow("SELECT ARRAY['a', 'b,c']").Scan(&got))
	if want := []string{"a", "b,c"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
