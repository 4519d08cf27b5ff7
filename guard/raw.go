package guard

import (
	"context"
	"database/sql"
)

// Raw is [sql.Conn.Raw] for a connection of a handle from [DB.Bind]: it calls f with the connection of the pool's own
// driver, for calls such as pgx's CopyFrom. For any other connection, it is the same as conn.Raw.
//
// f runs in conn's open transaction. If there is none, it gets a guarded one, which ends like that of a single statement.
// f must not keep the driver's connection, nor begin or end a transaction. If it ends one, Raw fails, but
// only afterwards: what f did from then on was not fenced.
func Raw(ctx context.Context, conn *sql.Conn, f func(driverConn any) error) error {
	return conn.Raw(func(driverConn any) error {
		switch bound := driverConn.(type) {
		case *boundConn:
			return bound.raw(ctx, f)
		case resettableConn:
			return bound.raw(ctx, f)
		case endedConn:
			return bound.scope.Admit()
		}
		return f(driverConn)
	})
}

func (c *boundConn) raw(ctx context.Context, f func(driverConn any) error) error {
	tx, err := c.start(ctx)
	if err != nil {
		return err
	}
	tx.guarded.NoteSessionChange()
	if err := tx.guarded.Mark(ctx); err != nil {
		return err
	}
	_, err = send(ctx, tx, func(context.Context) (any, error) { return nil, c.conn.Raw(f) })
	return tx.finish(ctx, err)
}
