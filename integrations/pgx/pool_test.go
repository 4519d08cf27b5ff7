package pgx

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"fencepost/client"
	"fencepost/guard"
	"fencepost/httpapi/wire"
	"fencepost/integrations/trial"
	"fencepost/scripts/testkit/testpostgres"
)

// The ORM scenarios in scripts/tests/databases test what all adapters share. These tests are about pgx's own calls.

// A querier is a Pool or a transaction.
type querier interface {
	Exec(context.Context, string, ...any) (pgconn.CommandTag, error)
	Query(context.Context, string, ...any) (pgx.Rows, error)
	QueryRow(context.Context, string, ...any) pgx.Row
	Begin(context.Context) (pgx.Tx, error)
	SendBatch(context.Context, *pgx.Batch) pgx.BatchResults
	CopyFrom(context.Context, pgx.Identifier, []string, pgx.CopyFromSource) (int64, error)
}

const insert = "INSERT INTO entries VALUES ($1) RETURNING n"

func batchOf(statements ...string) *pgx.Batch {
	var batch pgx.Batch
	for _, statement := range statements {
		batch.Queue(statement)
	}
	return &batch
}

// writes are the ways to insert one row.
var writes = map[string]func(context.Context, querier) error{
	"Exec": func(ctx context.Context, q querier) error {
		_, err := q.Exec(ctx, insert, 1)
		return err
	},
	"Query": func(ctx context.Context, q querier) error {
		rows, _ := q.Query(ctx, insert, 1)
		_, err := pgx.CollectExactlyOneRow(rows, pgx.RowTo[int])
		return err
	},
	"QueryRow": func(ctx context.Context, q querier) error {
		return q.QueryRow(ctx, insert, 1).Scan(new(int))
	},
	"Begin": func(ctx context.Context, q querier) error {
		return pgx.BeginFunc(ctx, q, func(tx pgx.Tx) error { return tx.QueryRow(ctx, insert, 1).Scan(new(int)) })
	},
	"SendBatch": func(ctx context.Context, q querier) error {
		return q.SendBatch(ctx, batchOf("SELECT 1", "INSERT INTO entries VALUES (1)")).Close()
	},
	"SendBatch with results": func(ctx context.Context, q querier) error {
		results := q.SendBatch(ctx, batchOf("INSERT INTO entries VALUES (1) RETURNING n", "SELECT 1 WHERE false"))
		defer results.Close()
		if err := results.QueryRow().Scan(new(int)); err != nil {
			return err
		}
		if err := results.QueryRow().Scan(new(int)); err != pgx.ErrNoRows {
			return errors.Join(errors.New("want ErrNoRows"), err)
		}
		return results.Close()
	},
	"CopyFrom": func(ctx context.Context, q querier) error {
		_, err := q.CopyFrom(ctx, pgx.Identifier{"entries"}, []string{"n"}, pgx.CopyFromRows([][]any{{1}}))
		return err
	},
}

// A bench is an empty table, and a pool of one connection that is bound to token 10.
type bench struct {
	*testing.T
	ctx    context.Context
	admin  *pgxpool.Pool
	pool   *pgxpool.Pool
	lease  *client.Lease
	fenced *Pool
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func newBench(t *testing.T, url string) bench {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	t.Cleanup(cancel)
	b := bench{T: t, ctx: ctx, admin: must(pgxpool.New(ctx, url)), pool: must(pgxpool.New(ctx, url+"&pool_max_conns=1"))}
	t.Cleanup(b.admin.Close)
	t.Cleanup(b.pool.Close)
	must(b.admin.Exec(ctx, "DROP TABLE IF EXISTS entries; DELETE FROM fencepost.watermarks; CREATE TABLE entries (n int)"))
	c := trial.Fake(t, func(string) any {
		return wire.Acquired{Name: "payroll", Token: 10, OldestToken: 10, TTLMS: 3_600_000, ExpiresInMS: 3_600_000}
	})
	b.lease = must(c.Acquire(ctx, "payroll", client.TTL(time.Hour)))
	b.fenced = must(Bind(ctx, b.pool, b.lease, "job"))
	t.Cleanup(b.fenced.Close)
	return b
}

// replace does what a successor does, without its wait.
func (b bench) replace() {
	must(b.admin.Exec(b.ctx, "SELECT pg_terminate_backend(pid, 100000) FROM pg_stat_activity WHERE state = 'idle in transaction'"))
	must(b.admin.Exec(b.ctx, "SELECT fencepost_guard('job', 'payroll', 11)"))
}

func (b bench) wantRows(want int) {
	b.Helper()
	var got int
	if err := b.pool.QueryRow(b.ctx, "SELECT count(*) FROM entries").Scan(&got); err != nil || got != want {
		b.Errorf("the table has %d rows, want %d: %v", got, want, err)
	}
}

func (b bench) want(err error, targets ...error) {
	b.Helper()
	for _, target := range targets {
		if !errors.Is(err, target) {
			b.Errorf("got %v, want %v", err, target)
		}
	}
}

func TestEveryCallIsFenced(t *testing.T) {
	url := testpostgres.Start(t)
	setup := must(pgx.Connect(t.Context(), url))
	defer setup.Close(t.Context())
	must(setup.Exec(t.Context(), must(guard.Postgres.Schema())))

	t.Run("a refused RESET resets the pool once", func(t *testing.T) {
		b := newBench(t, url)
		refuse := func(statement string) (session int) {
			_, err := b.fenced.Exec(b.ctx, statement)
			b.want(err, guard.ErrStale)
			b.want(b.pool.QueryRow(b.ctx, "SELECT pg_backend_pid()").Scan(&session), nil)
			return session
		}
		must(b.fenced.Exec(b.ctx, insert, 1))
		b.replace()
		sessions := []int{refuse("SELECT 1"), refuse("RESET ALL"), refuse("RESET ALL")}
		if sessions[0] == sessions[1] || sessions[1] != sessions[2] {
			t.Errorf("got the sessions %v, want a new one after the first RESET only", sessions)
		}
	})
	for name, write := range writes {
		t.Run(name+"/on the pool", func(t *testing.T) {
			b := newBench(t, url)
			b.want(write(b.ctx, b.fenced), nil)
			b.replace()
			b.want(write(b.ctx, b.fenced), guard.ErrStale, client.ErrLost)
			b.want(b.lease.Err(), client.ErrLost)
			b.wantRows(1)
		})
		t.Run(name+"/replaced in a transaction", func(t *testing.T) {
			b := newBench(t, url)
			tx := must(b.fenced.Begin(b.ctx))
			b.want(write(b.ctx, tx), nil)
			b.replace()
			b.want(write(b.ctx, tx), guard.ErrStale, client.ErrLost)
			b.want(tx.Commit(b.ctx), guard.ErrStale)
			b.want(tx.Rollback(b.ctx), pgx.ErrTxClosed)
			b.wantRows(0)
		})
		t.Run(name+"/on a protected table that is not named", func(t *testing.T) {
			b := newBench(t, url)
			must(b.admin.Exec(b.ctx, must(guard.Postgres.Protect("entries"))))
			b.want(write(b.ctx, b.fenced), guard.ErrSetup)
			b.want(b.lease.Err(), nil)
			b.wantRows(0)
		})
		t.Run(name+"/with a commit that fails", func(t *testing.T) {
			b := newBench(t, url)
			must(b.admin.Exec(b.ctx, "ALTER TABLE entries ADD UNIQUE (n) INITIALLY DEFERRED; INSERT INTO entries VALUES (1)"))
			if err := write(b.ctx, b.fenced); err == nil || !strings.Contains(err.Error(), "23505") {
				t.Errorf("got %v, want the violation of the constraint", err)
			}
			b.wantRows(1)
		})
	}
	t.Run("a first LOCK is refused only above READ COMMITTED", func(t *testing.T) { testLocks(t, url) })
	t.Run("a transaction with only a raw COPY can't commit late", func(t *testing.T) { testRawCopy(t, url) })
	t.Run("a batch can't end its transaction", func(t *testing.T) {
		b := newBench(t, url)
		var begins pgx.Batch
		begins.BeginTx(pgx.TxOptions{})
		for _, batch := range []*pgx.Batch{&begins, batchOf("COMMIT", "INSERT INTO entries VALUES (1)")} {
			if err := b.fenced.SendBatch(b.ctx, batch).Close(); err == nil {
				t.Errorf("the batch with %s was sent", batch.QueuedQueries[0].SQL)
			}
		}
		b.wantRows(0)
	})
}
