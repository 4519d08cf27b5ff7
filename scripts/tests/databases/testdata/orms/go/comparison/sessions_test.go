package comparison

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"testing"

	"fencepost/guard"
	"fencepost/scripts/testkit/poll"
)

func (w *world) replace() {
	w.want(guard.DB{SQL: w.admin, Dialect: dialect}.Fence(w.ctx, w.name, guard.Token{Lease: "payroll", Number: 11}))
}

func TestASessionIsDiscardedIfItsCleanUpMayNotHaveRun(t *testing.T) {
	cleanUp := either("RESET ALL", "SET @tenant = NULL")
	for name, end := range map[string]func(*world, handle){
		"stale token": func(w *world, db handle) {
			w.replace()
			w.want(db.exec(cleanUp), "lost")
		},
		"lost lease": func(w *world, db handle) {
			w.lease.lose()
			w.want(db.exec(cleanUp), "lost")
		},
		"no attempt": func(w *world, db handle) {
			w.lease.lose()
			db.close()
		},
		"in a transaction": func(w *world, db handle) {
			commit := db.begin()
			db.close()
			w.want(commit(), "closed")
		},
		"in use by another request": func(w *world, db handle) {
			giveBack := db.borrow()
			w.lease.lose()
			db.close()
			giveBack()
			poll.Eventually(w, "the session has ended", func() bool { return w.observe(lockIsFree) == "1" })
		},
		"refused statement": func(w *world, db handle) {
			w.want(db.exec(either("DISCARD ALL", "UNLOCK TABLES")), "fence", "original pool")
			db.close()
		},
		"a setting that stops the guard": func(w *world, db handle) {
			w.want(db.exec(either("SET default_transaction_read_only = on", "SET SESSION TRANSACTION READ ONLY")))
			w.want(db.exec(cleanUp), "fence", "read-only transaction")
		},
	} {
		t.Run(name, func(t *testing.T) {
			eachAdapter(t, func(t *testing.T, open opener) {
				w := newWorld(t)
				db := open(w, 1)
				want := db.unfenced(sessionState)
				w.want(db.exec(setTenant))
				w.want(db.exec(either("SELECT pg_advisory_lock(hashtext('#'))", "DO GET_LOCK('#', 0)")))

				end(w, db)

				if got := db.unfenced(sessionState); got != want {
					t.Errorf("the pool's next user finds %q, want %q", got, want)
				}
				poll.Eventually(t, "the lock is free", func() bool { return w.observe(lockIsFree) == "1" })
			})
		})
	}
}

func TestTheCallersSessionSurvivesAJobThatHasOnlyUsedRows(t *testing.T) {
	session := either("SELECT pg_backend_pid()::text", "SELECT CONNECTION_ID()")
	for name, lose := range map[string]func(*world){"stale token": (*world).replace, "lost lease": func(w *world) { w.lease.lose() }} {
		t.Run(name, func(t *testing.T) {
			eachAdapter(t, func(t *testing.T, open opener) {
				w := newWorld(t)
				db := open(w, 1)
				want := db.unfenced(session)
				w.want(db.exec(addToFirst, 1))

				lose(w)
				w.want(db.exec(addToFirst, 1), "lost")
				db.close()

				if got := db.unfenced(session); got != want {
					t.Errorf("the session is %s, want %s", got, want)
				}
				w.wantSum(1)
			})
		})
	}
}

func TestUseWorksOnlyForTheCurrentDatabase(t *testing.T) {
	if dialect == guard.Postgres {
		t.Skip("PostgreSQL has no USE")
	}
	eachAdapter(t, func(t *testing.T, open opener) {
		w := newWorld(t)
		db := open(w, 1)
		w.want(db.exec("USE " + w.database))
		w.want(db.exec("/* name */ USE " + w.database))
		w.want(db.exec("use `" + w.database + "`;"))
		w.want(db.exec("USE information_schema"), "original pool")
		w.want(db.exec("USE "+w.database+"; COMMIT"), "original pool")
		w.replace()
		w.want(db.exec(addToFirst, 1), "lost")
	})
}

func TestAConnWithARefusedCleanUpIsDiscardedWhileTheJobGoesOn(t *testing.T) {
	for _, cleanUp := range []string{either("DISCARD ALL", "UNLOCK TABLES"), either("ROLLBACK; RESET ALL", "ROLLBACK; SET @tenant = NULL")} {
		w := newWorld(t)
		pool := w.sqlPool()
		nextUser := w.nextSQLUser(pool)
		want := must(nextUser())
		conn := must(w.bindSQL(pool).Conn(w.ctx))
		must(conn.ExecContext(w.ctx, setTenant))

		w.want(errorOf(conn.ExecContext(w.ctx, cleanUp)), "original pool")
		must(conn.ExecContext(w.ctx, "SELECT 1"))
		w.want(conn.Close())

		if got := must(nextUser()); got != want {
			t.Errorf("after %s, the pool's next user finds %q, want %q", cleanUp, got, want)
		}
	}
}

func TestAJobKeepsItsSettingsAfterARefusedStatement(t *testing.T) {
	eachAdapter(t, func(t *testing.T, open opener) {
		w := newWorld(t)
		db := open(w, 1)
		w.want(db.exec(setTenant))
		w.want(db.exec(either("VACUUM #", "TRUNCATE #")), "original pool")
		w.wantRows(db.query("SELECT 1 FROM # WHERE id = 1 AND "+either("current_setting('search_path')", "@tenant")+" LIKE 'tenant%'"), 1)
	})
}

func TestAJobGoesOnAfterDeallocateAll(t *testing.T) {
	needPostgres(t)
	eachAdapter(t, func(t *testing.T, open opener) {
		w := newWorld(t)
		db := open(w, 1)
		w.want(db.exec("DEALLOCATE ALL"))
		w.want(db.exec(addToFirst, 1))
		w.want(db.exec("DEALLOCATE ALL"))
		w.want(db.begin()())
		w.wantSum(1)
	})
}

func TestADeadIdleConnectionIsReplaced(t *testing.T) {
	eachAdapter(t, func(t *testing.T, open opener) {
		w := newWorld(t)
		db := open(w, 1)
		w.endSessions("true")
		db.exec("SELECT 1") // as without the fence, the driver decides whether this fails
		w.want(db.exec(addToFirst, 1))
		w.wantSum(1)
	})
}

var lockIsFree = either("SELECT pg_try_advisory_xact_lock(hashtext('#'))::int", "SELECT IS_FREE_LOCK('#')")

func TestANormalEndCostsNoConnection(t *testing.T) {
	session := either("SELECT pg_backend_pid()::text", "SELECT CONNECTION_ID()")
	eachAdapter(t, func(t *testing.T, open opener) {
		w := newWorld(t)
		db := open(w, 1)
		want := db.unfenced(session)
		w.want(db.exec("SELECT nothing"), "nothing")
		w.wantRows(db.query("SELECT 1"), 1)
		w.want(db.begin()())
		w.lease.end(errors.New("released"))
		db.close()
		if got := db.unfenced(session); got != want {
			t.Errorf("the session is %s, want %s", got, want)
		}
	})
}

// A hookedConnector's connections call a function just after each BEGIN. Its error replaces the transaction.
type hookedConnector struct {
	w     *world
	inner driver.Driver
	hook  func(connection int) error
	made  int
}

type hookedConn struct {
	driver.Conn
	hook func() error
}

func (c *hookedConnector) Driver() driver.Driver { return c.inner }

func (c *hookedConnector) Connect(context.Context) (driver.Conn, error) {
	conn, err := c.inner.Open(source(c.w.name, c.w.database))
	c.made++
	number := c.made
	return &hookedConn{conn, func() error { return c.hook(number) }}, err
}

func (c *hookedConn) BeginTx(ctx context.Context, options driver.TxOptions) (driver.Tx, error) {
	tx, err := c.Conn.(driver.ConnBeginTx).BeginTx(ctx, options)
	return tx, errors.Join(err, c.hook())
}

func (w *world) hookedPool() (*sql.DB, *hookedConnector) {
	connector := &hookedConnector{w: w, inner: w.admin.Driver(), hook: func(int) error { return nil }}
	pool := sql.OpenDB(connector)
	w.Cleanup(func() { pool.Close() })
	return pool, connector
}

func TestAnInterruptionAfterBeginLeavesNoTransaction(t *testing.T) {
	for _, how := range []string{"cancellation", "panic in the driver", "panic in an argument"} {
		t.Run(how, func(t *testing.T) {
			w := newWorld(t)
			pool, connector := w.hookedPool()
			db := w.bindSQL(pool)
			ctx, cancel := context.WithCancel(w.ctx)
			defer cancel()
			connector.hook = func(int) error {
				switch how {
				case "cancellation":
					cancel()
				case "panic in the driver":
					panic(errPlanned)
				}
				return nil
			}
			func() {
				defer func() { w.note(recover()) }()
				w.want(errorOf(db.QueryContext(ctx, w.sql(addToFirst), panickingValue{})), "canceled")
			}()

			must(pool.ExecContext(w.ctx, w.sql(addToFirst), 1))
			w.wantSum(1)
			w.replace() // it would wait for an hour
		})
	}
}

func TestAStatementGetsPastManyDeadConnections(t *testing.T) {
	const dead = 6
	w := newWorld(t)
	pool, connector := w.hookedPool()
	pool.SetMaxIdleConns(dead)
	db := w.bindSQL(pool)
	func() {
		for range dead {
			defer must(pool.Conn(w.ctx)).Close()
		}
	}()
	connector.hook = func(connection int) error {
		if connection <= dead {
			return driver.ErrBadConn
		}
		return nil
	}
	w.want(errorOf(db.ExecContext(w.ctx, w.sql(addToFirst), 1)))
	w.wantSum(1)
}
