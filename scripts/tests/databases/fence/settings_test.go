package fence

import (
	"database/sql"
	"fmt"
	"io"
	"net/url"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"fencepost/guard"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/tests/databases/internal/must"
	"fencepost/scripts/tests/databases/internal/shop"
)

func TestConnectionWithAToken(t *testing.T) {
	t.Parallel()
	s := shop.NewStore(t, guard.Postgres)
	for _, s.Level = range shop.Levels(s.Dialect) {
		for _, c := range []struct {
			name, database string
			check          func(*shop.Shop)
		}{
			{"every kind of late write is refused", "patient", lateWrites},
			{"only the watermark is accepted", "patient", onlyTheWatermark},
			{"a role gains no power", "patient", noNewPower},
			{"a maintainer is checked", "patient", maintainerIsChecked},
			{"by column", "patient", byColumn},
			{"partitions", "patient", partitions},
			{"a successor waits for overlapping transactions", "patient", successorWaits},
			{"a savepoint does not undo the check", "patient", undoneCheck},
			{"the check precedes the row locks", "hasty", pausedInAStatement},
			{"the idle limit", "patient", idleLimit},
		} {
			t.Run(s.Level+"/"+c.name, func(t *testing.T) { c.check(s.Shop(t, c.database)) })
		}
	}
}

func address(p *shop.Shop, user, lease string, token any) string {
	return p.Address(user) + "&fencepost.lease=" + url.QueryEscape(lease) + fmt.Sprint("&fencepost.token=", token)
}

// connect opens a session with the two settings.
func connect(p *shop.Shop, user, lease string, token any) *sql.Conn {
	db := must.Get(sql.Open("pgx", address(p, user, lease, token)))
	conn := must.Get(db.Conn(p.Ctx))
	p.T.Cleanup(func() {
		conn.Close()
		db.Close()
	})
	return conn
}

// holder raises the watermarks, and opens a session with that token.
func holder(p *shop.Shop, token uint64, resources ...string) *sql.Conn {
	for _, resource := range resources {
		p.Want(p.Do(resource, token), "")
	}
	return connect(p, p.Level, "payroll", token)
}

func lateWrites(p *shop.Shop) {
	p.Protect("@", "")
	p.Own("CREATE VIEW view@ AS SELECT * FROM @; GRANT ALL ON view@ TO writers")
	writes := []string{"TRUNCATE @", "DELETE FROM @", "INSERT INTO @ VALUES (1, 0) ON CONFLICT (tenant) DO UPDATE SET n = 9", "UPDATE view@ SET n = n + 1",
		"WITH w AS (" + shop.AddToFirst + ") SELECT", "DO $$ BEGIN " + shop.AddToFirst + "; COMMIT; " + shop.AddToFirst + "; END $$"}
	old := holder(p, 1, "@")
	p.Want(p.Exec(old, writes...), "")

	p.Want(p.Do("@", 2), "")

	for _, write := range writes {
		p.Want(p.Exec(old, write), "LF001")
		p.Want(p.Exec(old, "DISCARD ALL", write), "LF001")
	}
	p.Want(p.Exec(p.DB.SQL, shop.AddToFirst), "LF003")
	p.WantSum(4)
}

func onlyTheWatermark(p *shop.Shop) {
	p.Protect("@", "")
	p.Want(p.Exec(holder(p, 5), shop.AddToFirst), "LF003")
	p.Want(p.Do("@", 4), "")
	for _, c := range [][3]string{{"payroll", "5", "LF003"}, {"payroll", "3", "LF001"}, {"other", "4", "LF002"},
		{"", "4", "LF003"}, {"payroll", "", "LF003"}, {"payroll", "four", "22P02"}, {"payroll", "4", ""}} {
		p.Want(p.Exec(connect(p, p.Level, c[0], c[1]), shop.AddToFirst), c[2])
	}
	p.WantSum(1)
}

// Everybody can read the watermark. A cascade and a SECURITY DEFINER function write as the table's owner.
func noNewPower(p *shop.Shop) {
	p.Create("parent@", "(id int PRIMARY KEY); INSERT INTO parent@ VALUES (1), (2), (3)")
	p.Own(`ALTER TABLE @ ADD FOREIGN KEY (tenant) REFERENCES parent@ ON DELETE CASCADE; GRANT DELETE ON parent@ TO reader;
		CREATE FUNCTION pay@() RETURNS void LANGUAGE sql SECURITY DEFINER AS '` + shop.AddToFirst + "'")
	p.Protect("@", "")
	p.Want(p.Exec(holder(p, 1), "DELETE FROM parent@ WHERE id = 3"), "") // it reaches no protected row
	writer := holder(p, 1, "@")
	const cascade = "DELETE FROM parent@ WHERE id = 1"

	for _, statement := range []string{cascade, "SELECT pay@()", "SELECT fencepost.fence('@')",
		"SELECT fencepost.lock_watermark('@', '@', 'payroll', 1, true, 'reader', '{}')"} {
		p.Want(p.Exec(connect(p, "reader", "payroll", 1), statement), "permission denied")
	}
	p.Want(p.Exec(connect(p, "reader", "payroll", 99), cascade), "LF003")
	p.Want(p.Exec(connect(p, "postgres", "payroll", 1), shop.AddToFirst, "SET ROLE reader", cascade), "role reader may not write")
	p.Own("REVOKE EXECUTE ON FUNCTION fencepost.enter FROM PUBLIC")
	revoked := p.Exec(writer, cascade)
	p.Own("GRANT EXECUTE ON FUNCTION fencepost.enter TO PUBLIC")
	p.Want(revoked, "may not call the guard")
	p.Want(p.Exec(writer, "SELECT pay@()", cascade), "")
}

func maintainerIsChecked(p *shop.Shop) {
	p.Protect("@", "")
	login, _ := p.AddMaintainer()
	p.Want(p.Do("@", 2), "")
	for token, want := range map[string]string{"1": "LF001", "2": "", "3": "LF003", "": "LF003"} {
		p.Want(p.Exec(connect(p, login, "payroll", token), shop.AddToFirst), want)
	}
	p.Want(p.Exec(connect(p, login, "payroll", 3), "TRUNCATE @"), "LF003")
	p.Want(p.Exec(p.Connect(login), shop.AddToFirst), "")
	p.WantSum(2)
}

func byColumn(p *shop.Shop) {
	p.Protect("@", "tenant")
	old := holder(p, 1, "@/1", "@/3")
	p.Want(p.Exec(old, shop.AddToFirst, "UPDATE @ SET tenant = 3 WHERE tenant = 1"), "")
	for _, write := range []string{shop.AddToSecond, "UPDATE @ SET tenant = 4 WHERE tenant = 3", "TRUNCATE @"} {
		p.Want(p.Exec(old, write), "LF003")
	}
	p.Want(p.Exec(p.DB.SQL, "SELECT fencepost_guard('@/2', 'other', 7)"), "")
	p.Want(p.Exec(old, shop.AddToSecond), "LF002")
	p.Want(p.Exec(old, "INSERT INTO @ VALUES (1, 1)"), "")
	p.Want(p.Do("@/1", 8), "")
	p.Want(p.Exec(old, shop.AddToFirst), "LF001")
	p.WantSum(2)
}

func partitions(p *shop.Shop) {
	p.Create("ev@", "(n int) PARTITION BY LIST (n)")
	p.Create("ev@_1", "PARTITION OF ev@ FOR VALUES IN (1)")
	p.Protect("ev@", "")
	p.Create("ev@_2", "PARTITION OF ev@ FOR VALUES IN (2)") // it has only the row trigger
	writes := []string{"INSERT INTO ev@ VALUES (2)", "INSERT INTO ev@_1 VALUES (1)", "INSERT INTO ev@_2 VALUES (2)", "UPDATE ev@ SET n = 3 - n", "TRUNCATE ev@_1"}
	old := holder(p, 1, "ev@")
	p.Want(p.Exec(old, writes...), "")
	p.Want(p.Do("ev@_1", 2), "")
	for _, write := range writes {
		p.Want(p.Exec(old, write), "LF001")
	}
}

func successorWaits(p *shop.Shop) {
	p.Protect("@", "")
	first, second := holder(p, 1, "@"), holder(p, 1)
	p.Want(p.Exec(first, "INSERT INTO @ VALUES (3, 1)"), "")
	p.Want(p.Exec(second, "INSERT INTO @ VALUES (4, 1)"), "")
	p.Want(p.Exec(first, "BEGIN", "INSERT INTO @ VALUES (5, 1)"), "")
	p.Want(p.Exec(second, "INSERT INTO @ VALUES (6, 1)"), "")

	p.Level = "read_committed"
	p.Observer = p.Connect(p.Level)
	successor := p.Begin()
	done := p.Waiting(successor, p.Call("@", 2))
	p.Want(p.Exec(first, "INSERT INTO @ VALUES (7, 1)", "COMMIT"), "")
	p.Want(<-done, "")

	p.Want(p.Exec(successor, "COMMIT"), "")
	p.Want(p.Exec(second, shop.AddToFirst), "LF001")
	p.WantSum(5)
}

func undoneCheck(p *shop.Shop) {
	p.Protect("@", "")
	old := holder(p, 1, "@")
	p.Want(p.Exec(old, shop.AddToFirst, "BEGIN", "SAVEPOINT s", shop.AddToFirst, "ROLLBACK TO s"), "")
	p.Want(p.Do("@", 2), "")
	if err := p.Exec(old, shop.AddToFirst); !shop.Retryable(err) {
		p.Want(err, "LF001")
	}
	p.Want(p.Exec(old, "COMMIT", shop.AddToFirst), "LF001")
	p.WantSum(1)
}

// The row trigger fires only at the end of a statement, which this COPY never reaches.
func pausedInAStatement(p *shop.Shop) {
	p.Create("by@", "(tenant int, n int)")
	p.Protect("@", "")
	p.Protect("by@", "tenant")
	for table, resource := range map[string]string{"@": "@", "by@": "by@/1"} {
		p.Want(p.Do(resource, 1), "")
		config := must.Get(pgconn.ParseConfig(address(p, p.Level, "payroll", 1)))
		delete(config.RuntimeParams, "default_query_exec_mode")
		old := must.Get(pgconn.ConnectConfig(p.Ctx, config))
		input, feed := io.Pipe()
		done := make(chan error, 1)
		go func() {
			_, err := old.CopyFrom(p.Ctx, input, p.SQL("COPY "+table+" FROM STDIN"))
			done <- err
		}()
		poll.Eventually(p.T, "the COPY waits for data", func() bool {
			return p.Number(p.Observer, "SELECT count(*) FROM pg_stat_activity WHERE query ~ '^COPY "+table+" ' AND wait_event = 'ClientRead'") == 1
		})

		p.Want(p.Do(resource, 2), "")

		feed.Close()
		if <-done == nil {
			p.T.Fatal("the successor has not ended the former holder's statement")
		}
	}
}

// The guard's owner may end every session but a superuser's.
func idleLimit(p *shop.Shop) {
	p.Protect("@", "")
	p.Want(p.Do("@", 1), "")
	const hours = "SELECT setting::int / 3600000 FROM pg_settings WHERE name = 'idle_in_transaction_session_timeout'"
	for user, want := range map[string]int{p.Level: 0, "postgres": 1} {
		c := connect(p, user, "payroll", 1)
		p.Want(p.Exec(c, "SET idle_in_transaction_session_timeout = 0", "BEGIN", shop.AddToFirst), "")
		during := p.Number(c, hours)
		p.Want(p.Exec(c, "COMMIT"), "")
		if after := p.Number(c, hours); during != want || after != 0 {
			p.T.Errorf("%s: the limit is %d h in the transaction and %d h after it, want %d and 0", user, during, after, want)
		}
	}
}
