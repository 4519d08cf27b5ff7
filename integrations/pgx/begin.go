package pgx

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// A driverTx is pgx's transaction, as package fencing uses it. Its first statement is always the guard's.
// It begins with that statement, so that both share a round trip.
type driverTx struct {
	pool    *pgxpool.Pool
	options pgx.TxOptions
	tx      pgx.Tx // nil until it has begun
}

func (t *driverTx) Exec(ctx context.Context, query string, args ...any) error {
	if t.tx == nil && t.options.BeginQuery == "" {
		return t.beginWith(ctx, query, args)
	}
	if t.tx == nil { // the program's own text may have several statements, which a batch does not allow
		tx, err := t.pool.BeginTx(ctx, t.options)
		if err != nil {
			return err
		}
		t.tx = tx
	}
	_, err := t.tx.Exec(ctx, query, args...)
	return err
}

func (t *driverTx) beginWith(ctx context.Context, query string, args []any) error {
	var batch pgx.Batch
	batch.BeginTx(t.options)
	batch.Queue(query, args...)
	results := t.pool.SendBatch(ctx, &batch)
	t.tx = results.Tx()
	return results.Close()
}

func (t *driverTx) Commit(ctx context.Context) error { return t.tx.Commit(ctx) }

func (t *driverTx) Rollback(ctx context.Context) error {
	if t.tx == nil {
		return nil
	}
	conn := t.tx.Conn()
	sessionEnded := conn != nil && conn.IsClosed()
	err := t.tx.Rollback(ctx)
	// pgx closes the transaction if its batch has failed before the BEGIN, but also if the session has ended in the batch.
	if errors.Is(err, pgx.ErrTxClosed) && !sessionEnded {
		return nil
	}
	return err
}
