package fence

import (
	"database/sql"
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"time"

	"fencepost/guard"
	"fencepost/scripts/tests/databases/internal/dbserver"
	"fencepost/scripts/tests/databases/internal/must"
)

// A way is how a transaction is guarded: by a call, or else by the token of its connection.
type way struct{ name, column, call string }

var ways = []way{
	{"concurrent", "", "fencepost_guard_concurrent"},
	{"exclusive", "", "fencepost_guard"},
	{"fence", "", ""},
	{"fence_by_column", "n", ""},
}

func startServer(t testing.TB) *dbserver.Server {
	s := dbserver.Start(t, guard.Postgres)
	s.Client("ALTER DATABASE postgres SET idle_in_transaction_session_timeout = 0;"+must.Get(s.Dialect.Schema()), "")
	return s
}

func openSession(t testing.TB, s *dbserver.Server, parameters string) *sql.DB {
	db := must.Get(sql.Open("pgx", s.Source(s.Port)+parameters))
	db.SetMaxOpenConns(1)
	t.Cleanup(func() { db.Close() })
	return db
}

// openReader keeps a snapshot until the test ends, as a dump does.
func openReader(t testing.TB, s *dbserver.Server) {
	tx := must.Get(openSession(t, s, "").BeginTx(t.Context(), &sql.TxOptions{Isolation: sql.LevelRepeatableRead}))
	must.Get(tx.Exec("SELECT FROM fencepost.sessions"))
}

// prepare makes a protected table, and returns a session and an expression that writes a row in this way.
func (w way) prepare(t testing.TB, s *dbserver.Server) (db *sql.DB, write string) {
	resource := w.name
	if w.column != "" {
		resource += "/1"
	}
	var call, parameters string
	if w.call == "" {
		parameters = "&fencepost.lease=payroll&fencepost.token=1"
	} else {
		call = fmt.Sprintf("PERFORM %s('%s', 'payroll', 1);", w.call, resource)
	}
	s.Client(fmt.Sprintf(`CREATE TABLE %s (n int); SELECT fencepost.protect('%[1]s', nullif('%s', '')); SELECT fencepost_guard('%s', 'payroll', 1);
		CREATE FUNCTION write_%[1]s() RETURNS void LANGUAGE plpgsql AS $$ BEGIN %[4]s INSERT INTO %[1]s VALUES (1); END $$`, w.name, w.column, resource, call), "")
	return openSession(t, s, parameters), "write_" + w.name + "()"
}

// repeat runs transactions inside the server. end is COMMIT or ROLLBACK.
func repeat(db *sql.DB, write string, count int, end string) {
	must.Get(db.Exec(fmt.Sprintf("DO $$ BEGIN FOR i IN 1..%d LOOP PERFORM %s; %s; END LOOP; END $$", count, write, end)))
}

// pagesRead returns the buffers that the next 100 transactions touch.
func pagesRead(t *testing.T, db *sql.DB, write string) (pages int) {
	for range 100 {
		var text []byte
		var plans []struct {
			Plan struct {
				Hit int `json:"Shared Hit Blocks"`
			}
		}
		if err := db.QueryRow("EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) SELECT " + write).Scan(&text); err != nil {
			t.Fatal(err)
		}
		if err := json.Unmarshal(text, &plans); err != nil {
			t.Fatal(err)
		}
		pages += plans[0].Plan.Hit
	}
	return pages
}

func TestCostIsConstantBesideAReader(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	openReader(t, s)
	for _, w := range ways {
		db, write := w.prepare(t, s)
		repeat(db, write, 50, "COMMIT")
		early := pagesRead(t, db, write)
		repeat(db, write, 2000, "COMMIT")
		repeat(db, write, 500, "ROLLBACK")
		s.Client("ANALYZE fencepost.sessions", "") // the plans must hold with statistics, too
		if late := pagesRead(t, db, write); early == 0 || late > 2*early {
			t.Errorf("%s: 100 transactions read %d pages at first, and %d later", w.name, early, late)
		}
	}
	var rows, pages int
	if err := openSession(t, s, "").QueryRow("SELECT count(*), pg_relation_size('fencepost.sessions') / 8192 FROM fencepost.sessions").Scan(&rows, &pages); err != nil {
		t.Fatal(err)
	}
	if rows > 4*len(ways) || pages < 100 {
		t.Errorf("sessions has %d rows on %d pages, want few rows, and the many old versions that the reader keeps", rows, pages)
	}
}

func TestCostIsConstantBesideOtherResources(t *testing.T) {
	t.Parallel()
	s := startServer(t)
	for _, w := range ways {
		db, write := w.prepare(t, s)
		repeat(db, write, 50, "COMMIT")
		alone := pagesRead(t, db, write)
		s.Client(fmt.Sprintf("INSERT INTO fencepost.watermarks SELECT '%s/x' || i, i, 1, 0 FROM generate_series(1, 10000) i", w.name), "")
		s.Client("UPDATE fencepost.watermarks SET transaction = 0 WHERE lease = 'payroll'", "") // a sequential scan meets these last
		if crowded := pagesRead(t, db, write); crowded > 2*alone {
			t.Errorf("%s: 100 transactions read %d pages alone, and %d beside 10,000 resources", w.name, alone, crowded)
		}
		s.Client("TRUNCATE fencepost.watermarks CASCADE", "")
	}
}

// timeOf returns the seconds that so many statements take in auto-commit.
func timeOf(db *sql.DB, count int, statement string, args ...any) float64 {
	began := time.Now()
	for range count {
		must.Get(db.Exec(statement, args...))
	}
	return time.Since(began).Seconds()
}

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

// BenchmarkBesideAReader alternates between two servers: one is around its 100th transaction, and one past its 100,000th.
func BenchmarkBesideAReader(b *testing.B) {
	young, old := startServer(b), startServer(b)
	openReader(b, young)
	openReader(b, old)
	for _, w := range ways {
		early, write := w.prepare(b, young)
		late, _ := w.prepare(b, old)
		repeat(early, write, 20, "COMMIT")
		repeat(late, write, 100_000, "COMMIT")
		var ratios []float64
		for range 15 {
			ratios = append(ratios, timeOf(late, 10, "SELECT "+write)/timeOf(early, 10, "SELECT "+write))
		}
		b.ReportMetric(median(ratios), w.name+"-late/early")
		if median(ratios) > 2 {
			b.Errorf("%s: the 100,000th transaction takes %.1f times as long as the 100th, want at most 2", w.name, median(ratios))
		}
	}
}

// BenchmarkAutoCommit compares single inserts with the token in the connection, through Go's adapter, and unguarded.
func BenchmarkAutoCommit(b *testing.B) {
	s := startServer(b)
	s.Client("CREATE TABLE plain (n int); CREATE TABLE orders (n int); SELECT fencepost.protect('orders')", "")
	lease := must.Get(tools.StartNode(b).Client().Acquire(b.Context(), "payroll"))
	defer lease.Release(b.Context())
	adapter := must.Get(guard.DB{SQL: openSession(b, s, ""), Dialect: s.Dialect}.Bind(b.Context(), lease, "orders"))
	defer adapter.Close()
	fenced := openSession(b, s, fmt.Sprint("&fencepost.lease=payroll&fencepost.token=", lease.Token()))
	var overAdapter, overPlain []float64
	for range 15 {
		took := timeOf(fenced, 500, "INSERT INTO orders VALUES ($1)", 1)
		overAdapter = append(overAdapter, timeOf(adapter, 500, "INSERT INTO orders VALUES ($1)", 1)/took)
		overPlain = append(overPlain, timeOf(fenced, 500, "INSERT INTO plain VALUES ($1)", 1)/took)
	}
	b.ReportMetric(median(overAdapter), "throughput/adapter")
	b.ReportMetric(median(overPlain), "throughput/unguarded")
	if median(overAdapter) <= 1 {
		b.Errorf("the fence reaches %.2f of the adapter's throughput, want more than 1", median(overAdapter))
	}
}
