package guard

import (
	"context"

	"fencepost/internal/fencing"
)

// A boundTx is the driver.Tx of a bound handle (see DB.Bind). Its fields borrowed and guarded are two layers of one
// database transaction.
type boundTx struct {
	ctx        context.Context // the context of the begin, kept because Commit and Rollback take none
	conn       *boundConn
	borrowed   *borrowedTx // the real transaction, on which the program's statements are sent
	guarded    *fencing.Tx // checks the lease around each statement, and commits or rolls back
	autoCommit bool        // the handle began it for one statement that the program sent outside a transaction
}

func (t *boundTx) Commit() error {
	t.conn.programTx = nil
	return t.guarded.Commit(t.ctx)
}

func (t *boundTx) Rollback() error {
	t.conn.programTx = nil
	return t.guarded.Rollback(t.ctx)
}

// send runs a statement of the program in t. In auto-commit mode, it also rolls back if an argument or the driver
// panics: database/sql doesn't know of that transaction, and would leave it open.
func send[T any](ctx context.Context, t *boundTx, statement func(context.Context) (T, error)) (result T, err error) {
	// watched is cancelled if the statement is stuck behind the locks of a large result that the job is still reading.
	watched := t.guarded.Watch(ctx)
	call := func() {
		result, err = runIfTxOpen(ctx, t.borrowed, func() (T, error) { return statement(watched) })
	}
	if t.autoCommit {
		t.guarded.Protect(ctx, call)
	} else {
		call()
	}
	return result, err
}

// finishStatement takes a statement's error (nil on success), and returns the error that the program should see. In
// auto-commit mode, it also commits or rolls back.
func (t *boundTx) finishStatement(ctx context.Context, err error) error {
	// If a refused statement was to undo a session setting or lock, the connection must not return to the pool.
	defer t.conn.noteRefusal(t)
	if t.autoCommit {
		t.conn.autoCommitTx = nil
		return t.guarded.Finish(ctx, err)
	}
	return t.guarded.After(ctx, err)
}
