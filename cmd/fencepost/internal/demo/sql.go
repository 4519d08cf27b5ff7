package demo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"fencepost/guard"
)

// This file has the variant of the story in which the workers write to a table in SQLite or PostgreSQL. There, the
// SQL guard refuses A's late write.
//
// d.cast starts the processes. The demo sends a worker orders, and gets a reply to each. worker.must sends one order,
// and fails if the worker could not carry it out. d.step prints a step of the story, and d.addFinding records whether a
// promise was kept.

// demoTable is the table that the workers change. It is also the name of the resource that they pass to the SQL
// guard.
const demoTable = "report"

// A demoDatabase is a real database, which is accessed by running sqlite3 or psql. The demo sends it to the workers
// as JSON.
type demoDatabase struct {
	Dialect guard.Dialect `json:"dialect"`
	Place   string        `json:"place"` // the path of the SQLite file, or the name of the PostgreSQL database
}

// newDemoDatabase creates a database with the SQL guard and the table. Call remove even after an error. It drops a
// PostgreSQL database; an SQLite file is deleted along with dir.
func newDemoDatabase(ctx context.Context, d guard.Dialect, dir string) (db demoDatabase, remove func() error, err error) {
	db, remove = demoDatabase{d, filepath.Join(dir, "demo.db")}, func() error { return nil }
	text, err := d.Schema() // the SQL that installs the guard
	if err != nil {
		return db, remove, err
	}
	if d == guard.Postgres {
		db.Place = fmt.Sprintf("fencepost_demo_%d", os.Getpid())
		server := demoDatabase{Dialect: d} // without a Place, psql connects to its default database
		if _, err := server.run(ctx, "CREATE DATABASE "+db.Place); err != nil {
			return db, remove, err
		}
		remove = func() error {
			_, err := server.run(context.WithoutCancel(ctx), "DROP DATABASE "+db.Place+" WITH (FORCE)")
			return err
		}
	}
	_, err = db.run(ctx, text+"CREATE TABLE "+demoTable+" (text varchar(100)); INSERT INTO "+demoTable+" VALUES ('');")
	return db, remove, err
}

// run executes SQL with sqlite3 or psql, and returns the output. If that fails, the error is what the program printed
// to stderr.
func (db demoDatabase) run(ctx context.Context, text string) (out string, err error) {
	cmd := exec.CommandContext(ctx, "sqlite3", "-bail", db.Place)
	if db.Dialect == guard.Postgres {
		// -qtAX prints only the bare values, and ignores the user's .psqlrc.
		cmd = exec.CommandContext(ctx, "psql", "-qtAX", "-v", "ON_ERROR_STOP=1", "-v", "SHOW_CONTEXT=never")
		if db.Place != "" {
			cmd.Args = append(cmd.Args, "-d", db.Place)
		}
	}
	var errs strings.Builder
	cmd.Stdin, cmd.Stderr = strings.NewReader(text), &errs
	got, err := cmd.Output()
	if said := strings.TrimSpace(errs.String()); err != nil && said != "" {
		err = errors.New(said)
	}
	return strings.TrimSpace(string(got)), err
}

// transaction returns the SQL of a transaction that stores text in the table. As in any fenced program, it calls the
// SQL guard first.
func (db demoDatabase) transaction(token uint64, text string) string {
	call := "SELECT fencepost_guard('%s', '%s', %d);"
	if db.Dialect == guard.SQLite {
		call = "INSERT INTO fencepost_guard VALUES ('%s', '%s', %d);"
	}
	// The first three arguments fill in call. The UPDATE uses the first again (demoTable), and the fourth (text).
	return fmt.Sprintf("BEGIN;\n"+call+"\nUPDATE %[1]s SET text = '%[4]s';\nCOMMIT;", demoTable, demoLease, token, text)
}

// sqlStory performs the story with the data in an SQL database.
func (d *demo) sqlStory(ctx context.Context) (err error) {
	db, remove, err := newDemoDatabase(ctx, d.Database, d.cast.dir)
	defer func() { err = errors.Join(err, remove()) }()
	if err != nil {
		return fmt.Errorf("prepare the database: %w", err)
	}
	if err := d.cast.startServers(ctx); err != nil {
		return err
	}
	d.step("Three servers form a cluster: %s.\nThe data is in a real database: %s, table %q.", d.cast.describeServers(), d.Database, demoTable)
	a, err := d.cast.startWorker("A")
	if err != nil {
		return err
	}
	first, err := a.must(ctx, order{Do: doAcquire, TTL: demoTTL})
	if err != nil {
		return err
	}
	draft := db.transaction(first.Token, "first draft, by A")
	if _, err = a.must(ctx, order{Do: doSQL, Value: draft, Database: &db}); err != nil {
		return err
	}
	d.step("A (pid %d) takes the lease %q, gets token %d, and changes the table. Its\ntransaction begins with a call of the guard:\n\n%s", a.pid(), demoLease, first.Token, indented(draft))
	if err := a.stop(ctx); err != nil {
		return err
	}
	d.step("A is stopped (SIGSTOP) just before its next transaction: a long pause.")
	w, second, err := d.cast.takeOver(ctx) // w is worker B, which has waited until it got the lease
	if err != nil {
		return err
	}
	if _, err = w.must(ctx, order{Do: doSQL, Value: db.transaction(second.Token, "report, by B"), Database: &db}); err != nil {
		return err
	}
	d.step("A's lease expires. B (pid %d) gets it, with token %d, and changes the table.", w.pid(), second.Token)
	return d.wakeForSQL(ctx, db, a, first, second)
}

// wakeForSQL wakes A, has it send a transaction with its stale token, and checks that the database refuses it. first
// and second are the replies to A's and B's acquires.
func (d *demo) wakeForSQL(ctx context.Context, db demoDatabase, a *worker, first, second reply) error {
	late, err := a.wakeWith(ctx, order{Do: doSQL, Value: db.transaction(first.Token, "second draft, by A"), Database: &db})
	if err != nil {
		return err
	}
	now, err := db.run(ctx, "SELECT text FROM "+demoTable+";") // now is the table's current text
	if err != nil {
		return err
	}
	// If the transaction failed for another reason than its token, and changed nothing, the run proves nothing.
	if late.Error != "" && !strings.Contains(late.Error, "stale_token") && now == "report, by B" {
		return fmt.Errorf("no verdict: A's late transaction failed for another reason (%s); run the demo again", late.Error)
	}
	answer := cmp.Or(late.Error, "nothing: the change was made")
	d.step("A wakes (SIGCONT). To A, no time has passed, so it sends its next\ntransaction. The database answers:\n\n%s\n\nThe table still says %q.", indented(answer), now)
	d.addFinding("P1", second.Token > first.Token, "B's token %d is greater than A's %d", second.Token, first.Token)
	d.addFinding("P4", strings.Contains(late.Error, "stale_token"), "the database refused A's late UPDATE")
	d.addFinding("P4", now == "report, by B", "the table is as B left it")
	return nil
}

func indented(text string) string { return "    " + strings.ReplaceAll(text, "\n", "\n    ") }
