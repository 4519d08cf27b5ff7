package outbox_test

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"

	"fencepost/guard"
	"fencepost/guard/outbox"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/tests/databases/internal/dbserver"
	"fencepost/scripts/tests/databases/internal/must"
)

// asDispatcher returns the outbox for a new user, which has only the privileges that a dispatcher must have.
func (o outboxTest) asDispatcher(user string) outbox.Outbox {
	source := strings.Replace(o.s.Source(o.s.Port), "root@", user+"@", 1)
	if o.s.Dialect == guard.Postgres {
		source = strings.Replace(source, "postgres@", user+"@", 1)
	}
	o.exec("CREATE USER %s", user)
	o.exec("GRANT SELECT, UPDATE, DELETE ON fencepost_outbox TO %s", user)
	o.exec("GRANT SELECT, INSERT, UPDATE ON fencepost_outbox_sent TO %s", user)
	if o.s.IsMySQL() {
		o.exec("GRANT EXECUTE ON PROCEDURE fencepost_guard TO %s", user)
	}
	db := must.Get(sql.Open(dbserver.Drivers[o.s.Dialect], source))
	o.Cleanup(func() { db.Close() })
	return outbox.Outbox{DB: guard.DB{SQL: db, Dialect: o.s.Dialect}}
}

func (o outboxTest) missingPermission() {
	if o.s.Dialect == guard.SQLite {
		o.Skip("it has no privileges")
	}
	o.reset()
	o.addWith("permission", 1000)
	o.lower("permission", 20)
	o.addWith("permission", 20)
	box := o.asDispatcher("courier")
	// run fails the test unless the dispatcher ends by itself after so many commands.
	run := func(wantSends int, wantError string, whileSending func() error) {
		o.Helper()
		ctx, cancel := context.WithCancel(o.ctx)
		defer cancel()
		sends := 0
		err := o.run(ctx, outbox.Dispatcher{Outbox: box, Send: func(context.Context, outbox.Command) error {
			sends++
			if sends > wantSends {
				cancel()
			}
			return whileSending()
		}})
		if sends != wantSends || !strings.Contains(err.Error(), wantError) {
			o.Fatalf("got %d commands and %v, want %d and %q", sends, err, wantSends, wantError)
		}
	}
	for _, privilege := range []string{"DELETE ON fencepost_outbox", "INSERT ON fencepost_outbox_sent", "UPDATE ON fencepost_outbox_sent"} {
		o.exec("REVOKE %s FROM courier", privilege)
		run(0, "can't remove the commands", func() error { return nil })
		o.exec("GRANT %s TO courier", privilege)
	}

	run(1, "it was sent, but removing it", func() error {
		_, err := o.box.DB.SQL.ExecContext(o.ctx, "REVOKE DELETE ON fencepost_outbox FROM courier")
		return err
	})

	o.exec("GRANT DELETE ON fencepost_outbox TO courier")
	o.start(outbox.Dispatcher{Outbox: box, Send: func(context.Context, outbox.Command) error { return nil }})
	o.awaitRows(0, "true")
}

// A lineCounter counts the lines of a log that contain a text.
type lineCounter struct {
	text  string
	lines atomic.Int64
}

func (c *lineCounter) Write(line []byte) (int, error) {
	if strings.Contains(string(line), c.text) {
		c.lines.Add(1)
	}
	return len(line), nil
}

// A trigger or a row security policy can make DELETE succeed without deleting.
func (o outboxTest) undeletableCommand() {
	drop := "DROP TRIGGER keep"
	o.reset()
	switch o.s.Dialect {
	case guard.Postgres:
		o.exec("CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'")
		o.exec("CREATE TRIGGER keep BEFORE DELETE ON fencepost_outbox FOR EACH ROW EXECUTE FUNCTION keep()")
		drop += " ON fencepost_outbox"
	case guard.SQLite:
		o.exec("CREATE TRIGGER keep BEFORE DELETE ON fencepost_outbox BEGIN SELECT RAISE(IGNORE); END")
	default:
		o.Skip("its triggers can't ignore a DELETE")
	}
	o.addWith("kept", 5)
	var sends atomic.Int64
	log := &lineCounter{text: "DELETE left the row in place"}
	stop := o.start(outbox.Dispatcher{Outbox: o.box, Logger: slog.New(slog.NewTextHandler(log, nil)), Send: func(context.Context, outbox.Command) error {
		sends.Add(1)
		return nil
	}})
	poll.Eventually(o, "the dispatcher has tried twice", func() bool { return log.lines.Load() > 1 || sends.Load() > 1 })
	stored := o.s.Count(o.ctx, o.box.DB.SQL, "SELECT count(*) FROM fencepost_outbox WHERE problem LIKE '%was sent, but%'")
	o.exec("%s", drop)
	o.awaitRows(0, "true")
	if err := stop(); sends.Load() != 1 || stored != 1 || !errors.Is(err, context.Canceled) {
		o.Errorf("got %d sends, %d stored problems and %v, want 1, 1 and a cancellation", sends.Load(), stored, err)
	}
}
