package pgx

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"fencepost/guard"
	"fencepost/scripts/testkit/poll"
)

func testLocks(t *testing.T, url string) {
	b := newBench(t, url)
	lock := func(tx pgx.Tx) error {
		return tx.SendBatch(b.ctx, batchOf("SET LOCAL lock_timeout = '1h'", "LOCK entries", "SELECT 1")).Close()
	}
	inASavepoint := func(tx pgx.Tx) error { return pgx.BeginFunc(b.ctx, tx, lock) }
	repeatable := pgx.TxOptions{IsoLevel: pgx.RepeatableRead}
	for _, work := range []func(pgx.Tx) error{lock, inASavepoint} {
		err := pgx.BeginTxFunc(b.ctx, b.fenced, repeatable, work)
		if err == nil || !strings.Contains(err.Error(), "use READ COMMITTED") {
			t.Errorf("got %v, want the refusal of the LOCK", err)
		}
		b.want(pgx.BeginFunc(b.ctx, b.fenced, work), nil)
		b.want(pgx.BeginTxFunc(b.ctx, b.fenced, pgx.TxOptions{IsoLevel: pgx.RepeatableRead, AccessMode: pgx.ReadOnly}, work), nil)
	}
	for _, write := range writes {
		tx := must(b.fenced.BeginTx(b.ctx, repeatable))
		b.want(write(b.ctx, tx), nil)
		b.want(lock(tx), nil)
		b.want(tx.Commit(b.ctx), nil)
	}
}

func testRawCopy(t *testing.T, url string) {
	b := newBench(t, url)
	tx := must(b.fenced.Begin(b.ctx))
	defer tx.Rollback(b.ctx)
	must(tx.Conn().PgConn().CopyFrom(b.ctx, strings.NewReader("1\n"), "COPY entries FROM STDIN"))

	// The successor ends only sessions that have called the guard, and after half of its lock_timeout.
	poll.Succeeds(t, func() error {
		_, err := b.admin.Exec(b.ctx, "SET LOCAL lock_timeout = '200ms'; SELECT fencepost_guard('job', 'payroll', 11)")
		return err
	})

	b.want(tx.Commit(b.ctx), guard.ErrStale)
	b.wantRows(0)
}
