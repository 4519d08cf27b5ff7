package guard

import (
	"context"
	"database/sql"
)

// Raw is [sql.Conn.Raw] for a connection of a handle from [DB.Bind]: it calls f with the connection of the pool's
// own driver, for calls such as pgx's CopyFrom. For any other connection, it is the same as conn.Raw.
//
// f runs in conn's open transaction. If there is none, f gets a guarded transaction of its own, which commits or
// rolls back as that of a single statement does. f must not keep the driver's connection, nor begin or end a
// transaction. If f ends the transaction, Raw fails, but only after f has returned: what f did from then on was not
// fenced.
func Raw(ctx context.Context, conn *sql.Conn, f func(driverConn any) error) error {
	return conn.Raw(func(driverConn any) error {
		switch bound := driverConn.(type) {
		case *boundConn:
			return bound.raw(ctx, f)
		case resettableConn: // a wrapper of a *boundConn
			return bound.raw(ctx, f)
		case endedConn: // the handle is closed, or the lease has ended
			return bound.scope.RefuseIfEnded()
		}
		return f(driverConn)
	})
}

// raw runs f in a guarded transaction. The SQL that f sends is not visible here, so raw assumes that f leaves settings
// or locks in the session. It also sets a savepoint (Mark): if that is gone afterwards, f has ended the transaction.
func (c *boundConn) raw(ctx context.Context, f func(driverConn any) error) error {
	tx, err := c.startStatement(ctx)
	if err != nil {
		return err
	}
	tx.guarded.NoteSessionChange()
	if err := tx.guarded.Mark(ctx); err != nil {
		return err
	}
	_, err = send(ctx, tx, func(context.Context) (any, error) { return nil, c.conn.Raw(f) })
	return tx.finishStatement(ctx, err)
}
