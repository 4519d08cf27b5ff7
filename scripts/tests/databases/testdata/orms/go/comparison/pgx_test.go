package comparison

import (
	"context"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// A pgxPlace is a pool or a transaction.
type pgxPlace interface {
	Exec(context.Context, string, ...any) (pgconn.CommandTag, error)
	Query(context.Context, string, ...any) (pgx.Rows, error)
	QueryRow(context.Context, string, ...any) pgx.Row
	Begin(context.Context) (pgx.Tx, error)
	SendBatch(context.Context, *pgx.Batch) pgx.BatchResults
	CopyFrom(context.Context, pgx.Identifier, []string, pgx.CopyFromSource) (int64, error)
}

type plantedPgx struct{ pgxPlace }

func (p plantedPgx) Exec(ctx context.Context, query string, args ...any) (pgconn.CommandTag, error) {
	return p.pgxPlace.Exec(ctx, misdirect(query), args...)
}

// A pgxJob runs one step.
type pgxJob struct {
	*world
	on pgxPlace
	n  int
}

const (
	returning = "UPDATE # SET n = n + 1 WHERE id = 1 RETURNING id, 'text' AS label"
	deferred  = "UPDATE # SET code = 1 WHERE id = 2 RETURNING id"
)

func (j pgxJob) exec(text string, args ...any) {
	tag, err := j.on.Exec(j.ctx, j.sql(text), args...)
	j.note(err)
	if err == nil {
		j.note(tag)
	}
}

func (j pgxJob) rows(text string) pgx.Rows {
	rows, err := j.on.Query(j.ctx, j.sql(text))
	j.note(err)
	return rows
}

func (j pgxJob) read(rows pgx.Rows) {
	for rows.Next() {
		values, err := rows.Values()
		j.note(fmt.Sprintf("%#v", values), err, rows.RawValues(), rows.FieldDescriptions()[0].Name)
	}
	j.note(rows.Err())
	if rows.Err() == nil {
		j.note(rows.CommandTag())
	}
}

func (j pgxJob) batch(texts ...string) *pgx.Batch {
	var batch pgx.Batch
	for _, text := range texts {
		batch.Queue(j.sql(text))
	}
	return &batch
}

// send reads one result more than the batch has.
func (j pgxJob) send(texts ...string) {
	results := j.on.SendBatch(j.ctx, j.batch(texts...))
	for range texts {
		rows, _ := results.Query()
		j.read(rows)
	}
	j.note(results.Exec())
	j.note(results.Close(), results.Close())
}

func (j pgxJob) copyRows(rows ...[]any) {
	j.note(j.on.CopyFrom(j.ctx, pgx.Identifier{j.name}, []string{"n"}, pgx.CopyFromRows(rows)))
}

func batchOperations() map[string]func(pgxJob) {
	return map[string]func(pgxJob){
		"batch":                func(j pgxJob) { j.send(returning, "SELECT 1 WHERE false", "UPDATE # SET n = n + 1") },
		"empty batch":          func(j pgxJob) { j.send() },
		"batch fails halfway":  func(j pgxJob) { j.send(returning, "UPDATE # SET id = 1", returning) },
		"batch with a mistake": func(j pgxJob) { j.send(returning, "SELECT nothing") },
		"batch of one text":    func(j pgxJob) { j.send("SELECT 1; SELECT 2") },
		"deferred in a batch":  func(j pgxJob) { j.note(j.on.SendBatch(j.ctx, j.batch(returning, deferred)).Close()) },
		"bad Scan in a batch": func(j pgxJob) {
			results := j.on.SendBatch(j.ctx, j.batch(returning, returning))
			j.note(results.QueryRow().Scan(nil, new(int)))
			j.note(results.Exec())
			j.note(results.Close())
		},
		"callback fails": func(j pgxJob) {
			batch := j.batch(returning, "SELECT 1 WHERE false", returning)
			batch.QueuedQueries[1].QueryRow(func(row pgx.Row) error { return row.Scan(new(int)) })
			j.note(j.on.SendBatch(j.ctx, batch).Close())
		},
		"callback writes": func(j pgxJob) {
			batch := j.batch(returning)
			batch.QueuedQueries[0].Exec(func(pgconn.CommandTag) error {
				j.exec(addToFirst, j.n)
				return nil
			})
			j.note(j.on.SendBatch(j.ctx, batch).Close())
		},
	}
}

func pgxOperations() map[string]func(pgxJob) {
	all := map[string]func(pgxJob){
		"values":              func(j pgxJob) { j.read(j.rows("SELECT NULL, '', ''::bytea, ARRAY['a'], '[1]'::json, '0/1'::pg_lsn")) },
		"rows, then an error": func(j pgxJob) { j.read(j.rows("SELECT 6 / (3 - i) FROM generate_series(1, 5) i")) },
		"mistake":             func(j pgxJob) { j.read(j.rows("SELECT nothing")) },
		"deferred":            func(j pgxJob) { j.read(j.rows(deferred)) },
		"collect maps":        func(j pgxJob) { j.note(pgx.CollectRows(j.rows(returning), pgx.RowToMap)) },
		"collect structs": func(j pgxJob) {
			j.note(pgx.CollectRows(j.rows("SELECT * FROM # WHERE id = 1"), pgx.RowToStructByName[order]))
		},
		"bad Scan of a write": func(j pgxJob) { j.note(j.on.QueryRow(j.ctx, j.sql(returning)).Scan(nil, new(int))) },
		"named arguments":     func(j pgxJob) { j.exec("UPDATE # SET n = @n WHERE id = 3", pgx.NamedArgs{"n": j.n}) },
		"copy":                func(j pgxJob) { j.copyRows([]any{j.n}, []any{1}) },
		"copy fails halfway":  func(j pgxJob) { j.copyRows([]any{j.n}, []any{nil}) },
		"cancelled before":    func(j pgxJob) { j.note(j.on.Exec(j.cancelled(), j.sql(addToFirst), j.n)) },
		"open result": func(j pgxJob) {
			rows := j.rows(returning)
			j.note(rows.Next())
			j.exec(addToFirst, j.n)
			j.read(rows)
		},
		"cancelled with open rows": func(j pgxJob) {
			if _, inTransaction := j.on.(pgx.Tx); inTransaction { // whether the session survives is a race
				return
			}
			ctx, cancel := context.WithCancel(j.ctx)
			rows := must(j.on.Query(ctx, j.sql(returning)))
			j.note(rows.Next())
			j.own("UPDATE # SET n = n + 1 WHERE id = 1") // waits for the commit
			cancel()
			rows.Close()
		},
		"setting": func(j pgxJob) {
			j.exec(setTenant)
			j.read(j.rows("SHOW search_path"))
			j.exec("RESET ALL")
		},
		"bad local setting": func(j pgxJob) { j.exec("SET LOCAL lock_timeout = 'soon'") },
		"reused buffers": func(j pgxJob) {
			rows := j.rows("SELECT repeat(i::text, 5000)::bytea FROM generate_series(1, 30) i")
			values, err := pgx.CollectRows(rows, pgx.RowTo[[]byte])
			j.note(crc32.ChecksumIEEE(slices.Concat(values...)), err)
		},
		"panic": func(j pgxJob) {
			defer func() { j.note(recover()) }()
			j.exec(addToFirst, panickingValue{})
		},
		"large object": func(j pgxJob) {
			tx := must(j.on.Begin(j.ctx))
			objects := tx.LargeObjects()
			object := must(objects.Open(j.ctx, must(objects.Create(j.ctx, 0)), pgx.LargeObjectModeRead|pgx.LargeObjectModeWrite))
			j.note(fmt.Fprint(object, j.n))
			j.note(object.Seek(0, io.SeekStart))
			j.note(io.ReadAll(object))
			must(tx.Prepare(j.ctx, "add", j.sql(addToFirst)))
			j.note(tx.Conn().Exec(j.ctx, "add", j.n))
			j.note(tx.Commit(j.ctx), tx.Rollback(j.ctx))
		},
	}
	maps.Copy(all, batchOperations())
	return all
}

func openPgx(w *world, v variant, mode string) subject {
	pool := w.pgxPool("&default_query_exec_mode=" + mode)
	var db pgxPlace = pool
	if v != unfenced {
		db = w.bindPgx(pool)
	}
	if v == planted {
		db = plantedPgx{db}
	}
	steps := map[string]func(int){}
	for name, operation := range pgxOperations() {
		steps[name] = func(n int) { operation(pgxJob{w, db, n}) }
		steps[name+" in a transaction"] = func(n int) {
			tx := must(db.Begin(w.ctx))
			operation(pgxJob{w, tx, n})
			pgxJob{w, tx, n}.exec(addToFirst, n)
			w.note(tx.Commit(w.ctx))
		}
	}
	steps["cancelled statement"] = func(int) {
		w.note(w.cancelDuring(func(ctx context.Context, text string) error { return db.QueryRow(ctx, text).Scan(nil) }))
	}
	steps["a statement's name begins with LOCK"] = func(n int) {
		w.want(pool.Ping(w.ctx))
		for _, conn := range pool.AcquireAllIdle(w.ctx) {
			must(conn.Conn().Prepare(w.ctx, "lock-order", w.sql(addToFirst)))
			conn.Release()
		}
		pgxJob{w, db, n}.exec("lock-order", n)
	}
	steps["dead idle connection"] = func(n int) {
		w.want(pool.Ping(w.ctx))
		w.endSessions("true")
		_, err := db.Exec(w.ctx, w.sql(addToFirst), n)
		w.note(err == nil)
		pool.Reset()
	}
	return subject{steps, func() (state string, err error) {
		poll.Eventually(w, "all connections are back", func() bool { return pool.Stat().AcquiredConns() == 0 })
		err = pool.QueryRow(w.ctx, sessionState).Scan(&state)
		return state, err
	}}
}

func needPostgres(t *testing.T) {
	if !isPostgres {
		t.Skip("only for PostgreSQL")
	}
}

func TestPgxBehavesAsUnfenced(t *testing.T) {
	needPostgres(t)
	t.Parallel()
	for _, mode := range append(testtools.Sample([]string{"exec", "simple_protocol", "describe_exec"}), "cache_statement") {
		t.Run(mode, func(t *testing.T) {
			compare(t, func(w *world, v variant) subject { return openPgx(w, v, mode) })
		})
	}
}
