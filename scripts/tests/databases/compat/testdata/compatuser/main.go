// Compatuser is a user's program, written for 0.2.0. It must build and work with every later version.
//
//	compatuser DIALECT DRIVER ADDRESS schema                  prints the guard's and the outbox's SQL
//	compatuser DIALECT DRIVER ADDRESS protect                 prints the SQL that protects both tables
//	compatuser DIALECT DRIVER ADDRESS work TOKEN              changes both tables, and adds a command
//	compatuser DIALECT DRIVER ADDRESS dispatch TOKEN          prints the commands until none is left
package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	_ "modernc.org/sqlite"

	"fencepost/guard"
	"fencepost/guard/outbox"
)

func main() {
	db := guard.DB{Dialect: guard.Dialect(os.Args[1]), SQL: must(sql.Open(os.Args[2], os.Args[3]))}
	var err error
	switch os.Args[4] {
	case "schema":
		fmt.Print(db.Dialect.Script(must(db.Dialect.Schema()) + must(outbox.Schema(db.Dialect))))
	case "protect":
		fmt.Print(db.Dialect.Script(must(db.Dialect.Protect("ledger")) + must(db.Dialect.ProtectBy("tenants", "tenant"))))
	case "work":
		err = work(db, guard.Token{Lease: "payroll", Number: must(strconv.ParseUint(os.Args[5], 10, 64))})
	case "dispatch":
		err = dispatch(db, guard.Token{Lease: "dispatcher", Number: must(strconv.ParseUint(os.Args[5], 10, 64))})
	}
	if refused, ok := errors.AsType[*guard.RefusedError](err); ok && errors.Is(err, guard.ErrStale) {
		fmt.Println("stale: accepted", refused.Accepted.Number)
	} else if err != nil {
		log.Fatal(err)
	}
}

func work(db guard.DB, token guard.Token) error {
	ctx := context.Background()
	concurrent := db
	concurrent.Concurrent = true
	errTenant := concurrent.Do(ctx, "tenants/1", token, func(tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, "UPDATE tenants SET n = n + 1 WHERE tenant = 1")
		return err
	})
	errLedger := db.Do(ctx, "ledger", token, func(tx *sql.Tx) error {
		if _, err := tx.ExecContext(ctx, "UPDATE ledger SET n = n + 1"); err != nil {
			return err
		}
		return outbox.Outbox{DB: db}.Add(ctx, tx, "ledger", token, fmt.Append(nil, "\x00é", token.Number))
	})
	if (errTenant == nil) != (errLedger == nil) {
		return fmt.Errorf("the two resources disagree: %v, and %v", errTenant, errLedger)
	}
	return errLedger
}

func dispatch(db guard.DB, token guard.Token) error {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	if err := db.Fence(ctx, outbox.Self, token); err != nil {
		return err
	}
	dispatcher := outbox.Dispatcher{Outbox: outbox.Outbox{DB: db}, Poll: 20 * time.Millisecond}
	dispatcher.Send = func(_ context.Context, c outbox.Command) error {
		_, err := fmt.Printf("%s %d %s %d %q\n", c.Resource, c.Sequence, c.Key, c.Token.Number, c.Body)
		return err
	}
	ended := make(chan error, 1)
	go func() { ended <- dispatcher.Run(ctx, token) }()
	for {
		select {
		case err := <-ended:
			return err
		case <-time.After(dispatcher.Poll):
		}
		var left int
		if err := db.SQL.QueryRow("SELECT count(*) FROM fencepost_outbox").Scan(&left); err != nil || left == 0 {
			return err
		}
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
