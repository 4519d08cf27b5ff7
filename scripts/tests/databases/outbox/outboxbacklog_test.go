package outbox_test

import (
	"context"
	"database/sql"
	"errors"
	"math"
	"strings"
	"sync/atomic"
	"time"

	"modernc.org/sqlite"

	"fencepost/guard"
	"fencepost/guard/outbox"
	"fencepost/scripts/testkit/poll"
)

// fill adds commands for the resources prefix0, prefix1 and so on. Their number is a multiple of 100.
func (o outboxTest) fill(prefix string, resources, commands int) {
	o.Helper()
	name := "'" + prefix + "' || (i %% %d)"
	if o.s.IsMySQL() {
		name = "CONCAT('" + prefix + "', i %% %d)"
	}
	o.exec(`INSERT INTO fencepost_outbox
		WITH RECURSIVE n (i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i < 99),
		numbers (i) AS (SELECT a.i * 10000 + b.i * 100 + c.i FROM n a, n b, n c WHERE a.i <= %[2]d AND a.i * 10000 + b.i * 100 < %[3]d)
		SELECT `+strings.Replace(name, "%d", "%[1]d", 1)+`, i + 1, 'key', 'worker', 5, '', 0, '' FROM numbers ORDER BY 1, 2`,
		resources, commands/10000, commands)
}

// onOneConnection returns the outbox with a connection of its own, which is open already.
func (o outboxTest) onOneConnection() outbox.Outbox {
	db := o.s.OpenDB(o.s.Port)
	o.Cleanup(func() { db.Close() })
	db.SetMaxOpenConns(1)
	poll.Succeeds(o, db.Ping)
	return outbox.Outbox{DB: guard.DB{SQL: db, Dialect: o.s.Dialect}}
}

// There are more blocked resources than one poll reads.
func (o outboxTest) manyBlockedResources() {
	o.reset()
	o.fill("blocked", 40, 2000)
	o.addWith("last", 5)
	o.start(outbox.Dispatcher{Outbox: o.onOneConnection(), Send: func(_ context.Context, c outbox.Command) error {
		if strings.HasPrefix(c.Resource, "blocked") {
			return errors.New("the receiver is down")
		}
		return nil
	}})
	o.awaitRows(0, "resource = 'last'")
	o.addWith("a first", 5)
	o.awaitRows(0, "resource = 'a first'")
	o.awaitRows(40, "attempts > 1")
}

func (o outboxTest) backlogWithRarePolls() {
	o.reset()
	o.fill("blocked", 40, 2000)
	var sends atomic.Int64
	o.start(outbox.Dispatcher{Outbox: o.onOneConnection(), Poll: time.Hour, Send: func(context.Context, outbox.Command) error {
		sends.Add(1)
		return errors.New("the receiver is down")
	}})
	poll.Eventually(o, "each resource has had its turn", func() bool { return sends.Load() >= 40 })
}

// Half of the backlog belongs to three resources, and the other half has a resource for each command.
func (o outboxTest) largeBacklog() {
	o.reset()
	o.fill("deep", 3, 150_000)
	o.fill("wide", 150_000, 150_000)
	defer o.install()
	defer o.exec("DROP TABLE fencepost_outbox") // faster than DELETE
	o.awaitRows(300_000, "true")
	limit := 5000
	if o.s.Dialect == guard.SQLite { // its primary key alone has 1,400 pages
		limit = 700
	}
	for _, statistics := range []string{"outdated", "fresh"} {
		if statistics == "fresh" {
			o.exec("ANALYZE %s fencepost_outbox", map[bool]string{true: "TABLE"}[o.s.IsMySQL()])
		}
		cost := math.MaxInt
		for try := 0; try < 5 && cost > limit; try++ { // in PostgreSQL, other sessions may report their earlier reads
			poll.Succeeds(o, func() (err error) {
				cost, err = o.costOfAPoll()
				return err
			})
		}
		o.Logf("with %s statistics: %d reads", statistics, cost)
		if cost > limit {
			o.Errorf("with %s statistics: %d reads, want at most %d", statistics, cost, limit)
		}
	}
}

// costOfAPoll counts the reads of a dispatcher that starts, polls once, and reads the first command of 16 resources.
func (o outboxTest) costOfAPoll() (int, error) {
	box := o.onOneConnection() // the counters belong to a connection
	before, err := o.reads(box.DB.SQL)
	if err != nil {
		return 0, err
	}
	var sending atomic.Int64
	stop := o.start(outbox.Dispatcher{Outbox: box, Poll: time.Hour, Timeout: time.Hour, Send: func(ctx context.Context, _ outbox.Command) error {
		sending.Add(1)
		<-ctx.Done()
		return ctx.Err()
	}})
	defer stop()
	poll.Eventually(o, "16 commands are being sent", func() bool { return sending.Load() == 16 })
	after, err := o.reads(box.DB.SQL)
	if err == nil && after-before < 16 {
		err = errors.New("the counters have missed the dispatcher's reads")
	}
	return after - before, err
}

// reads returns how many rows and index entries were read so far. SQLite counts pages.
func (o outboxTest) reads(db *sql.DB) (total int, err error) {
	switch o.s.Dialect {
	case guard.Postgres:
		return o.postgresReads(db)
	case guard.SQLite:
		return o.sqliteReads(db)
	}
	table := "information_schema.session_status"
	if o.s.Dialect == guard.MySQL {
		table = "performance_schema.session_status"
	}
	err = db.QueryRowContext(o.ctx, "SELECT sum(CAST(variable_value AS SIGNED)) FROM "+table+" WHERE variable_name LIKE 'Handler_read%'").Scan(&total)
	return total, err
}

// A session reports its counters when a transaction ends, but at most once a second.
func (o outboxTest) postgresReads(db *sql.DB) (total int, err error) {
	if _, err := db.ExecContext(o.ctx, "SELECT pg_stat_force_next_flush()"); err != nil { // before PostgreSQL 15
		for range 2 { // once for the report, and once for its arrival
			if _, err := db.ExecContext(o.ctx, "SELECT pg_sleep(1)"); err != nil {
				return 0, err
			}
		}
	}
	err = db.QueryRowContext(o.ctx, "SELECT pg_stat_get_tuples_returned('fencepost_outbox'::regclass) + pg_stat_get_tuples_returned('fencepost_outbox_pkey'::regclass)").Scan(&total)
	return total, err
}

func (o outboxTest) sqliteReads(db *sql.DB) (total int, err error) {
	conn, err := db.Conn(o.ctx)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	err = conn.Raw(func(driver any) error {
		hits, _, errHits := driver.(sqlite.DBStatus).Status(sqlite.DBStatusCacheHit, false)
		misses, _, errMisses := driver.(sqlite.DBStatus).Status(sqlite.DBStatusCacheMiss, false)
		total = hits + misses
		return errors.Join(errHits, errMisses)
	})
	return total, err
}
