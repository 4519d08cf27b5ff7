package outbox_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"

	"fencepost/guard"
	"fencepost/guard/outbox"
	"fencepost/scripts/tests/databases/internal/must"
)

// protect protects a table, by a column if one is given.
func (o outboxTest) protect(table, column string) {
	d := o.s.Dialect
	if d == guard.SQLite {
		o.Skip("its resources have one name")
	}
	text := must.Get(d.Protect(table))
	if column != "" {
		text = must.Get(d.ProtectBy(table, column))
	}
	o.s.Client(d.Script(text), "shop")
}

// createRenamed protects a new table, and gives it the second name new_TABLE.
func (o outboxTest) createRenamed(table, column string) {
	o.exec("CREATE TABLE %s (tenant int)", table)
	o.protect(table, column)
	o.exec("ALTER TABLE %s RENAME TO new_%[1]s", table)
	o.protect("new_"+table, column)
}

// addInTurn adds a command under each name, after the statements, and returns them as wantInOrder takes them.
func (o outboxTest) addInTurn(token uint64, names []string, statements ...string) (added []string) {
	o.Helper()
	tx := must.Get(o.box.DB.SQL.BeginTx(o.ctx, nil))
	defer tx.Rollback()
	for _, statement := range statements {
		must.Get(tx.ExecContext(o.ctx, statement))
	}
	for _, name := range names {
		o.must(o.box.Add(o.ctx, tx, name, guard.Token{Lease: outboxWorker.Lease, Number: token}, nil))
		added = append(added, fmt.Sprint(name, " ", token))
	}
	o.must(tx.Commit())
	return added
}

// wantInOrder empties the outbox into a receiver that deduplicates, and compares each command's name and token.
// The first command fails once, which gives the others a chance to overtake it.
func (o outboxTest) wantInOrder(want ...string) {
	o.Helper()
	var mu sync.Mutex
	var got []string
	last := map[string]uint64{}
	o.dispatch(0, func(_ context.Context, c outbox.Command) error {
		mu.Lock()
		defer mu.Unlock()
		command := fmt.Sprint(c.Resource, " ", c.Token.Number)
		if len(got) == 0 && command == want[0] && c.Attempts == 0 {
			return errors.New("the receiver is down")
		}
		if c.Sequence > last[c.Resource] {
			last[c.Resource] = c.Sequence
			got = append(got, command)
		}
		return nil
	})
	if !slices.Equal(got, want) {
		o.Errorf("got %q, want %q", got, want)
	}
}

func (o outboxTest) renamedTable() {
	o.reset()
	o.createRenamed("bills", "")
	first := o.addInTurn(10, []string{"new_bills", "new_bills", "bills", "new_bills"})
	second := o.addInTurn(11, []string{"bills", "bills", "new_bills", "bills"})
	o.wantInOrder(append(first, second...)...)
}

func (o outboxTest) namesWithAValue() {
	o.reset()
	o.createRenamed("rents", "tenant")
	added := o.addInTurn(10, []string{"new_rents/7", "new_rents/7", "rents/7"})
	o.addInTurn(11, []string{"rents/8", "new_rents/8"})
	o.dispatch(len(added), func(_ context.Context, c outbox.Command) error {
		if c.Resource == "new_rents/7" {
			return errors.New("the receiver is down")
		}
		return nil
	})
	o.wantInOrder(added...)
}

func (o outboxTest) schemasAndPartitions() {
	if o.s.Dialect != guard.Postgres {
		o.Skip("only PostgreSQL has these names")
	}
	o.reset()
	o.exec("CREATE TABLE sales (n int) PARTITION BY LIST (n); CREATE SCHEMA west; CREATE TABLE west.sales (n int)")
	o.protect("sales", "")
	o.exec("CREATE TABLE sales_1 PARTITION OF sales DEFAULT")
	first := o.addInTurn(10, []string{"public.sales", "sales_1", "public.sales_1", "public.sales"})
	o.wantInOrder(append(first, o.addInTurn(11, []string{"sales"})...)...)

	inTheWest := func() {
		o.wantInOrder(o.addInTurn(12, []string{"west.sales", "sales", "sales", "west.sales"}, "SET LOCAL search_path = west, public")...)
	}
	inTheWest()
	o.protect("west.sales", "")
	inTheWest()
}

// 0.3.0 and older number each name on its own.
func (o outboxTest) namesOfOlderPrograms() {
	o.reset()
	addAsReleased := func(name string, sequence, token int) {
		o.exec("INSERT INTO fencepost_outbox VALUES ('%s', %d, 'key', 'worker', %d, '', 0, '')", name, sequence, token)
		o.exec("DELETE FROM fencepost_outbox_resources WHERE resource = '%s'", name)
		o.exec("INSERT INTO fencepost_outbox_resources VALUES ('%s', %d)", name, sequence)
	}
	addAsReleased("new_fees", 70, 10)
	addAsReleased("fees", 1, 11)
	o.createRenamed("fees", "") // joins the names only now
	o.addInTurn(12, []string{"fees", "new_fees", "fees"})
	addAsReleased("new_fees", 72, 13)
	o.wantInOrder("new_fees 10", "fees 11", "fees 12", "new_fees 12", "fees 12", "new_fees 13")
}

func (o outboxTest) unreadableNames() {
	if o.s.Dialect == guard.SQLite {
		o.Skip("it has no privileges")
	}
	o.reset()
	clerk := o
	clerk.box = o.asDispatcher("clerk")
	o.exec("GRANT INSERT ON fencepost_outbox TO clerk")
	o.exec("GRANT SELECT, INSERT, UPDATE ON fencepost_outbox_resources TO clerk")
	if o.s.Dialect == guard.Postgres {
		o.exec("REVOKE SELECT ON fencepost.names FROM PUBLIC")
		defer o.exec("GRANT SELECT ON fencepost.names TO PUBLIC")
	}
	o.must(clerk.add("letters", 2))

	var log strings.Builder
	send := func(context.Context, outbox.Command) error { return nil }
	stop := o.start(outbox.Dispatcher{Outbox: clerk.box, Logger: slog.New(slog.NewTextHandler(&log, nil)), Send: send})
	o.awaitRows(0, "true")
	stop()
	if strings.Count(log.String(), "grant it") != 1 {
		o.Errorf("got the log %q, want one warning that names the privilege", &log)
	}
}
