package databases

import "database/sql/driver"

// The handle gives a statement in auto-commit mode a transaction of its own.
// The cases here are about statements that have not ended that transaction.

// A panickingValue is an argument with a bug, such as a nil pointer.
type panickingValue struct{}

func (panickingValue) Value() (driver.Value, error) { panic("a bug in Value") }

// panicIn runs a statement that panics, and recovers, as net/http does.
func (p *shop) panicIn(on executor) {
	defer func() {
		if recover() == nil {
			p.t.Fatal("the statement did not panic")
		}
	}()
	on.ExecContext(p.ctx, p.withParameter("UPDATE @ SET n = ? WHERE tenant = 1"), panickingValue{})
}

func leftoverCases() []goCase {
	return []goCase{
		{"a statement that panics leaves no transaction in the pool", "patient", func(p *shop) {
			p.panicIn(p.bind(p.db, p.lease()))
			p.want(p.exec(p.db.SQL, addOne, "ROLLBACK"), "") // in auto-commit mode, that undoes nothing
			p.wantSum(1)
		}},
		{"a connection is usable after a statement has panicked", "patient", func(p *shop) {
			conn := must(p.bind(p.db, p.lease()).Conn(p.ctx))
			p.panicIn(conn)
			p.want(p.exec(conn, addOne), "")
			p.want(conn.Close(), "")
			p.wantSum(1)
		}},
		{"a statement fails while its connection is reading rows", "patient", func(p *shop) {
			const digits = "(SELECT 0 AS d UNION SELECT 1 UNION SELECT 2 UNION SELECT 3 UNION SELECT 4)"
			conn := must(p.bind(p.db, p.lease()).Conn(p.ctx))
			rows := must(conn.QueryContext(p.ctx, "SELECT a.d FROM "+digits+" a, "+digits+" b, "+digits+" c, "+digits+" e, "+digits+" f"))
			p.want(p.exec(conn, addOne), "close them before the next statement")
			read := 0
			for rows.Next() {
				read++
			}
			p.want(rows.Err(), "")
			if read != 3125 {
				p.t.Errorf("got %d rows, want 3125", read)
			}
			p.want(p.exec(conn, addOne), "")
			p.want(conn.Close(), "")
			p.wantSum(1)
		}},
	}
}
