package comparison

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/stdlib"

	"fencepost/guard"
	"fencepost/scripts/testkit/poll"
)

// A sqlPlace is a pool, a connection or a transaction.
type sqlPlace interface {
	ExecContext(context.Context, string, ...any) (sql.Result, error)
	QueryContext(context.Context, string, ...any) (*sql.Rows, error)
	QueryRowContext(context.Context, string, ...any) *sql.Row
	PrepareContext(context.Context, string) (*sql.Stmt, error)
}

type plantedSQL struct{ *sql.DB }

func (p plantedSQL) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	return p.DB.ExecContext(ctx, misdirect(query), args...)
}

// GetDBConn is for GORM.
func (p plantedSQL) GetDBConn() (*sql.DB, error) { return p.DB, nil }

func (w *world) sqlVariant(pool *sql.DB, v variant) (*sql.DB, sqlPlace) {
	if v == unfenced {
		return pool, pool
	}
	handle := w.bindSQL(pool)
	if v == planted {
		return handle, plantedSQL{handle}
	}
	return handle, handle
}

func (w *world) nextSQLUser(pool *sql.DB) func() (string, error) {
	return func() (state string, err error) {
		poll.Eventually(w, "all connections are back", func() bool { return pool.Stats().InUse == 0 })
		err = pool.QueryRowContext(w.ctx, sessionState).Scan(&state)
		return state, err
	}
}

// A sqlJob runs one step.
type sqlJob struct {
	*world
	on sqlPlace
	n  int
}

func (j sqlJob) exec(text string, args ...any) {
	j.noteResult(j.on.ExecContext(j.ctx, j.sql(text), args...))
}

func (j sqlJob) noteResult(result sql.Result, err error) {
	j.note(err)
	if err == nil {
		j.note(result.RowsAffected())
		j.note(result.LastInsertId())
	}
}

func (j sqlJob) scan(text string, dest ...any) {
	j.note(j.on.QueryRowContext(j.ctx, j.sql(text)).Scan(dest...))
	j.note(string(must(json.Marshal(dest))))
}

func (j sqlJob) query(text string, args ...any) {
	rows, err := j.on.QueryContext(j.ctx, j.sql(text), args...)
	j.note(err)
	if err != nil {
		return
	}
	for more := true; more; more = rows.NextResultSet() {
		var row []any
		for _, column := range must(rows.ColumnTypes()) {
			j.note(column.Name(), column.DatabaseTypeName(), column.ScanType(), fmt.Sprint(column.DecimalSize()), fmt.Sprint(column.Nullable()))
			row = append(row, new(any))
		}
		for rows.Next() {
			j.note(rows.Scan(row...), string(must(json.Marshal(row))))
		}
		j.note(rows.Err())
	}
	j.note(rows.Err(), rows.Close())
}

// sqlOperations run in every place.
func sqlOperations() map[string]func(sqlJob) {
	all := map[string]func(sqlJob){
		"insert":         func(j sqlJob) { j.exec("INSERT INTO # (n) VALUES (?)", j.n) },
		"duplicate":      func(j sqlJob) { j.exec("UPDATE # SET code = 1 WHERE id = 2") },
		"write by Query": func(j sqlJob) { j.query("UPDATE # SET code = ? WHERE id = 2", 1+j.n%2) },
		"select":         func(j sqlJob) { j.query("SELECT id, n, NULL, '', 1.50 FROM # WHERE id < ? ORDER BY id", j.n%4) },
		"no rows":        func(j sqlJob) { j.scan("SELECT n FROM # WHERE id = 0", new(int)) },
		"bad argument":   func(j sqlJob) { j.exec(addToFirst, struct{}{}) },
		"fails halfway":  func(j sqlJob) { j.exec("UPDATE # SET n = n + 1; UPDATE # SET id = 1; UPDATE # SET n = n + 2") },
		"rows, then an error": func(j sqlJob) {
			j.query("SELECT (SELECT 7 FROM # b WHERE b.id <= a.id) AS seven FROM (SELECT 1 AS id UNION ALL SELECT 2) a")
		},
		"prepare": func(j sqlJob) {
			statement := must(j.on.PrepareContext(j.ctx, j.sql(addToFirst)))
			j.noteResult(statement.Exec(j.n))
			j.noteResult(statement.Exec())
			j.noteResult(statement.Exec(1))
			j.note(statement.Close())
		},
		"prepare a mistake": func(j sqlJob) {
			_, err := j.on.PrepareContext(j.ctx, "SELECT nothing FROM nowhere")
			j.note(err)
		},
		"setting": func(j sqlJob) {
			j.exec(either("SET search_path = tenant, public", "SET time_zone = '+03:00', innodb_lock_wait_timeout = 7, sql_safe_updates = 1"))
			j.query(either("SHOW search_path", sessionState))
			j.exec(either("RESET ALL", "SET time_zone = DEFAULT, innodb_lock_wait_timeout = DEFAULT, sql_safe_updates = 0"))
		},
		"bad local setting": func(j sqlJob) { j.exec("SET LOCAL lock_timeout = 'soon'") },
		"reused buffers": func(j sqlJob) {
			j.query("SELECT " + either("repeat(id::text, 3000)::bytea", "repeat(id, 3000)") + " FROM # ORDER BY id LIMIT 5")
		},
		"cancelled before": func(j sqlJob) { j.noteResult(j.on.ExecContext(j.cancelled(), j.sql(addToFirst), j.n)) },
		"panic": func(j sqlJob) {
			defer func() { j.note(recover()) }()
			j.exec(addToFirst, panickingValue{})
		},
	}
	if isPostgres {
		maps.Copy(all, postgresOperations())
	} else {
		maps.Copy(all, mysqlOperations())
	}
	return all
}

func postgresOperations() map[string]func(sqlJob) {
	return map[string]func(sqlJob){
		"deferred with rows":    func(j sqlJob) { j.query("UPDATE # SET code = 1 WHERE id = 2 RETURNING id") },
		"deferred with one row": func(j sqlJob) { j.scan("UPDATE # SET code = 1 WHERE id = 2 RETURNING id", new(int)) },
		"bad Scan of a write":   func(j sqlJob) { j.scan("UPDATE # SET n = n + 1 RETURNING 'text'", new(int)) },
		"pgx's types": func(j sqlJob) {
			j.scan("SELECT ARRAY['a', 'b,c'], NULL::int[], '{{1},{2}}'::int[]", new([]string), new(*[]int), new([][]int32))
			j.scan(`SELECT '{"A": 1}'::jsonb, '{"A": 2}'::json, '[3]'::jsonb`, new(map[string]int), new(struct{ A int }), new(json.RawMessage))
			j.scan("SELECT int4range(1, 5), '127.0.0.1'::inet, md5('')::uuid", new(pgtype.Range[int32]), new(netip.Addr), new([16]byte))
			j.scan("SELECT 'ab'::bytea, '2020-01-01'::date, 1.5", new(pgtype.PreallocBytes), new(time.Time), new(pgtype.Numeric))
			j.scan("SELECT 1", new([]string))
		},
	}
}

func mysqlOperations() map[string]func(sqlJob) {
	return map[string]func(sqlJob){
		"result sets":             func(j sqlJob) { j.query("SELECT 1; UPDATE # SET n = n + 1; SELECT 2, 3") },
		"unread result sets":      func(j sqlJob) { j.scan("SELECT 1; UPDATE # SET n = n + 1; UPDATE # SET id = 1", new(int)) },
		"procedure fails halfway": func(j sqlJob) { j.query("CALL #()") },
		"LAST_INSERT_ID": func(j sqlJob) {
			j.exec("INSERT INTO # (n) VALUES (1)")
			j.query("SELECT LAST_INSERT_ID()")
		},
	}
}

func copyRow(w *world, conn *sql.Conn, value any) error {
	return guard.Raw(w.ctx, conn, func(driverConn any) error {
		_, err := driverConn.(*stdlib.Conn).Conn().CopyFrom(w.ctx, pgx.Identifier{w.name}, []string{"n"}, pgx.CopyFromRows([][]any{{value}}))
		return err
	})
}

// rowCounts returns the count of each statement in a text, for MariaDB and MySQL.
func rowCounts(w *world, conn *sql.Conn, text string) []int64 {
	var result driver.Result
	w.want(guard.Raw(w.ctx, conn, func(driverConn any) (err error) {
		result, err = driverConn.(driver.ExecerContext).ExecContext(w.ctx, w.sql(text), nil)
		return err
	}))
	return result.(mysql.Result).AllRowsAffected()
}

var setTenant = either("SET search_path = tenant, public", "SET @tenant = 'tenant'")

// connOperations need a connection.
func connOperations(pool *sql.DB) map[string]func(sqlJob, *sql.Conn) {
	return map[string]func(sqlJob, *sql.Conn){
		"discarded by the job": func(j sqlJob, conn *sql.Conn) {
			j.exec(setTenant)
			j.note(conn.Raw(func(any) error { return driver.ErrBadConn }))
		},
		"cancelled transaction": func(j sqlJob, conn *sql.Conn) {
			j.exec(setTenant)
			ctx, cancel := context.WithCancel(j.ctx)
			sqlJob{j.world, must(conn.BeginTx(ctx, nil)), j.n}.exec(addToFirst, j.n)
			cancel()
			j.own("UPDATE # SET n = n + 1 WHERE id = 1") // waits for the rollback
			poll.Eventually(j, "pgx's connection is discarded", func() bool { return !isPostgres || pool.Stats().InUse == 0 })
			j.exec(either("RESET ALL", "SET @tenant = NULL"))
		},
		"cancelled statement": func(j sqlJob, conn *sql.Conn) {
			j.note(j.cancelDuring(func(ctx context.Context, text string) error { return conn.QueryRowContext(ctx, text).Scan(new(any)) }))
		},
		"the driver's helpers": func(j sqlJob, conn *sql.Conn) {
			if isPostgres {
				j.note(copyRow(j.world, conn, j.n), copyRow(j.world, conn, nil))
			}
			tx := must(conn.BeginTx(j.ctx, nil))
			defer tx.Rollback()
			if isPostgres {
				j.note(copyRow(j.world, conn, j.n))
				return
			}
			j.note(rowCounts(j.world, conn, "UPDATE # SET n = n + 1; DO 1; UPDATE # SET n = n + 1 WHERE id < 3"))
			j.exec("INSERT IGNORE INTO # (id, n) VALUES (1, 0)")
			j.scan("SHOW COUNT(*) WARNINGS", new(int))
			j.exec(addToFirst, j.n)
			j.scan("SELECT ROW_COUNT()", new(int))
			if dialect == guard.MariaDB { // in MySQL, the fence refuses this
				j.exec("UPDATE # SET id = 1")
				j.query("SHOW ERRORS")
			}
		},
	}
}

func openSQL(w *world, v variant) subject {
	pool := w.sqlPool()
	db, place := w.sqlVariant(pool, v)
	steps := map[string]func(int){}
	onConn := connOperations(pool)
	for name, operation := range sqlOperations() {
		run := func(j sqlJob) {
			operation(j)
			j.exec(addToFirst, j.n)
		}
		steps[name] = func(n int) { run(sqlJob{w, place, n}) }
		onConn[name] = func(j sqlJob, _ *sql.Conn) { run(j) }
		steps[name+" in a transaction"] = func(n int) {
			tx := must(db.BeginTx(w.ctx, nil))
			defer tx.Rollback()
			run(sqlJob{w, tx, n})
			if n%4 > 0 {
				w.note(tx.Commit())
			}
		}
	}
	for name, operation := range onConn {
		steps[name+" on a connection"] = func(n int) {
			conn := must(db.Conn(w.ctx))
			defer conn.Close()
			operation(sqlJob{w, conn, n}, conn)
		}
	}
	steps["open result"] = func(n int) {
		rows := must(db.QueryContext(w.ctx, w.sql(lockingQuery(2000, 1))))
		sqlJob{w, db, n}.exec(addToFirst, n)
		w.note(rows.Close())
	}
	steps["dead idle connection"] = func(n int) {
		w.want(pool.Ping())
		w.endSessions("true")
		_, err := db.ExecContext(w.ctx, w.sql(addToFirst), n)
		w.note(err == nil)
		pool.SetMaxIdleConns(0)
		pool.SetMaxIdleConns(2)
	}
	return subject{steps, w.nextSQLUser(pool)}
}

func TestDatabaseSQLBehavesAsUnfenced(t *testing.T) {
	t.Parallel()
	compare(t, openSQL)
}
