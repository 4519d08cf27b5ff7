package outbox_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"time"

	"fencepost/guard"
	"fencepost/guard/outbox"
	"fencepost/scripts/tests/databases/internal/dbserver"
)

// The sequence numbers are those of now, also in a transaction that has read something before.
func TestCommandsOfALongTransaction(t *testing.T) {
	dbserver.Some(t, []guard.Dialect{guard.Postgres, guard.MariaDB, guard.MySQL}, func(t *testing.T, s *dbserver.Server) { // SQLite has one writer at a time
		box := dbserver.OpenOutbox(t, s)
		db := box.DB
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		token := guard.Token{Lease: "l", Number: 5}
		quick := func() error {
			return db.Do(ctx, "mail", token, func(tx *sql.Tx) error { return box.Add(ctx, tx, "mail", token, nil) })
		}
		err := errors.Join(quick(), db.Do(ctx, "orders", token, func(tx *sql.Tx) error {
			var n int
			if err := tx.QueryRowContext(ctx, "SELECT count(*) FROM fencepost_outbox").Scan(&n); err != nil {
				return err
			}
			return errors.Join(quick(), box.Add(ctx, tx, "mail", token, nil))
		}))
		if err != nil {
			t.Fatal(err)
		}
		if n := s.Count(ctx, db.SQL, "SELECT max(sequence) FROM fencepost_outbox"); n != 3 {
			t.Errorf("the third command has number %d", n)
		}
	})
}

// What was sent is written down, also if the dispatcher is to end just then. And a resource can
// be given to another lease, whose tokens are not compared with the former's.
func TestASentCommandIsNotSentAgain(t *testing.T) {
	dbserver.Each(t, func(t *testing.T, s *dbserver.Server) {
		box := dbserver.OpenOutbox(t, s)
		db := box.DB
		for _, token := range []guard.Token{{Lease: "old", Number: 50}, {Lease: "new", Number: 7}} {
			s.Client("DELETE FROM "+map[bool]string{true: "fencepost.", false: "fencepost_"}[s.Dialect == guard.Postgres]+"watermarks WHERE resource = 'mail';", "shop")
			if err := db.Do(t.Context(), "mail", token, func(tx *sql.Tx) error { return box.Add(t.Context(), tx, "mail", token, nil) }); err != nil {
				t.Fatal(err)
			}
			ctx, stop := context.WithTimeout(t.Context(), time.Minute)
			d := outbox.Dispatcher{Outbox: box, Poll: time.Millisecond, Send: func(context.Context, outbox.Command) error { stop(); return nil }}
			if err := d.Run(ctx, guard.Token{Lease: "d", Number: 1}); !errors.Is(err, context.Canceled) {
				t.Errorf("%s: %v", token, err)
			}
			if n := s.Count(t.Context(), db.SQL, "SELECT count(*) FROM fencepost_outbox"); n != 0 {
				t.Errorf("%s: the command is still there", token)
			}
		}
	})
}
