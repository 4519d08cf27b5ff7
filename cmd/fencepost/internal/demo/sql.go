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
// The demo sends a worker orders, and gets a reply to each. A finding records whether a promise was kept.

// demoTable is the table that the workers change. It is also the name of the resource that they pass to the SQL
// guard.
const demoTable = "report"

// A demoDatabase is a real database, which is accessed by running sqlite3 or psql. The demo sends it to the workers
// as JSON.
type demoDatabase struct {
	Dialect guard.Dialect `json:"dialect"`
	Name    string        `json:"place"` // the path of the SQLite file, or the name of the PostgreSQL database
}

// newDemoDatabase creates a database with the SQL guard and the table. Call remove even after an error. It drops a
// PostgreSQL database; an SQLite file is deleted along with dir.
func newDemoDatabase(ctx context.Context, d guard.Dialect, dir string) (db demoDatabase, remove func() error, err error) {
	db, remove = demoDatabase{d, filepath.Join(dir, "demo.db")}, func() error { return nil }
	guardSQL, err := d.Schema()
	if err != nil {
		return db, remove, err
	}
	if d == guard.Postgres {
		db.Name = fmt.Sprintf("fencepost_demo_%d", os.Getpid())
		server := demoDatabase{Dialect: d} // without a Name, psql connects to its default database
		if _, err := server.run(ctx, "CREATE DATABASE "+db.Name); err != nil {
			return db, remove, err
		}
		remove = func() error {
			_, err := server.run(context.WithoutCancel(ctx), "DROP DATABASE "+db.Name+" WITH (FORCE)")
			return err
		}
	}
	_, err = db.run(ctx, guardSQL+"CREATE TABLE "+demoTable+" (text varchar(100)); INSERT INTO "+demoTable+" VALUES ('');")
	return db, remove, err
}

// run executes SQL with sqlite3 or psql, and returns the output. If that fails, the error is what the program printed
// to stderr.
func (db demoDatabase) run(ctx context.Context, text string) (out string, err error) {
	cmd := exec.CommandContext(ctx, "sqlite3", "-bail", db.Name)
	if db.Dialect == guard.Postgres {
		// -qtAX prints only the bare values, and ignores the user's .psqlrc.
		cmd = exec.CommandContext(ctx, "psql", "-qtAX", "-v", "ON_ERROR_STOP=1", "-v", "SHOW_CONTEXT=never")
		if db.Name != "" {
			cmd.Args = append(cmd.Args, "-d", db.Name)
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
	db, remove, err := newDemoDatabase(ctx, d.Database, d.processes.dir)
	defer func() { err = errors.Join(err, remove()) }()
	if err != nil {
		return fmt.Errorf("prepare the database: %w", err)
	}
	if err := d.processes.startServers(ctx); err != nil {
		return err
	}
	d.printStep("Three servers form a cluster: %s.\nThe data is in a real database: %s, table %q.", d.processes.describeServers(), d.Database, demoTable)
	a, err := d.processes.startWorker("A")
	if err != nil {
		return err
	}
	grantA, err := a.carryOut(ctx, order{Do: doAcquire, TTL: demoTTL})
	if err != nil {
		return err
	}
	draft := db.transaction(grantA.Token, "first draft, by A")
	if _, err = a.carryOut(ctx, order{Do: doSQL, Value: draft, Database: &db}); err != nil {
		return err
	}
	d.printStep("A (pid %d) takes the lease %q, gets token %d, and changes the table.\nIts transaction begins with a call of the guard:\n\n%s", a.pid(), demoLease, grantA.Token, indented(draft))
	if err := a.stop(ctx); err != nil {
		return err
	}
	d.printStep("A is stopped (SIGSTOP) just before its next transaction: a long pause.")
	b, grantB, err := d.processes.startBAndAwaitLease(ctx)
	if err != nil {
		return err
	}
	if _, err = b.carryOut(ctx, order{Do: doSQL, Value: db.transaction(grantB.Token, "report, by B"), Database: &db}); err != nil {
		return err
	}
	d.printStep("A's lease expires. B (pid %d) gets it, with token %d, and changes the table.", b.pid(), grantB.Token)
	return d.wakeForSQL(ctx, db, a, grantA, grantB)
}

// wakeForSQL wakes A, has it send a transaction with its stale token, and checks that the database refuses it.
func (d *demo) wakeForSQL(ctx context.Context, db demoDatabase, a *worker, grantA, grantB reply) error {
	late, err := a.wakeWith(ctx, order{Do: doSQL, Value: db.transaction(grantA.Token, "second draft, by A"), Database: &db})
	if err != nil {
		return err
	}
	stored, err := db.run(ctx, "SELECT text FROM "+demoTable+";")
	if err != nil {
		return err
	}
	// If the transaction failed for another reason than its token, and changed nothing, the run proves nothing.
	if late.Error != "" && !strings.Contains(late.Error, "stale_token") && stored == "report, by B" {
		return fmt.Errorf("no verdict: A's late transaction failed for another reason (%s); run the demo again", late.Error)
	}
	answer := cmp.Or(late.Error, "nothing: the change was made")
	d.printStep("A wakes (SIGCONT). To A, no time has passed, so it sends its next\ntransaction. The database answers:\n\n%s\n\nThe table still says %q.", indented(answer), stored)
	d.addFinding("P1", grantB.Token > grantA.Token, "B's token %d is greater than A's %d", grantB.Token, grantA.Token)
	d.addFinding("P4", strings.Contains(late.Error, "stale_token"), "the database refused A's late UPDATE")
	d.addFinding("P4", stored == "report, by B", "the table is as B left it")
	return nil
}

func indented(text string) string { return "    " + strings.ReplaceAll(text, "\n", "\n    ") }
