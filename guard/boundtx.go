package guard

import (
	"context"

	"fencepost/internal/fencing"
)

// A boundTx is a transaction of a bound handle.
type boundTx struct {
	ctx        context.Context // with which it began; driver.Tx has no other
	conn       *boundConn
	borrowed   *borrowedTx
	guarded    *fencing.Tx
	autoCommit bool // it is there for one statement
}

func (t *boundTx) Commit() error {
	t.conn.open = nil
	return t.guarded.Commit(t.ctx)
}

func (t *boundTx) Rollback() error {
	t.conn.open = nil
	return t.guarded.Rollback(t.ctx)
}

// send runs a statement of the program. database/sql doesn't know of a transaction
// in auto-commit mode, and would leave it open if an argument or the driver panicked.
func send[T any](ctx context.Context, t *boundTx, statement func(context.Context) (T, error)) (result T, err error) {
	watched := t.guarded.Watch(ctx)
	call := func() {
		result, err = inTransaction(ctx, t.borrowed, func() (T, error) { return statement(watched) })
	}
	if t.autoCommit {
		t.guarded.Protect(ctx, call)
	} else {
		call()
	}
	return result, err
}

// finish takes the outcome of a statement, and returns the error for the program.
func (t *boundTx) finish(ctx context.Context, err error) error {
	defer t.conn.noteRefusal(t)
	if t.autoCommit {
		t.conn.single = nil
		return t.guarded.Finish(ctx, err)
	}
	return t.guarded.After(ctx, err)
}
