package outbox_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	_ "modernc.org/sqlite"

	"fencepost/guard"
	"fencepost/guard/outbox"
	"fencepost/scripts/tests/databases/internal/dbserver"
)

// An outboxTest has an empty outbox. The tests share a server, which takes long to start.
type outboxTest struct {
	*testing.T
	ctx context.Context
	s   *dbserver.Server
	box outbox.Outbox
}

func TestOutboxRules(t *testing.T) {
	dbserver.Each(t, func(t *testing.T, s *dbserver.Server) {
		switch s.Dialect { // a stall of the machine must not end a transaction
		case guard.Postgres:
			s.Client("ALTER ROLE ALL SET idle_in_transaction_session_timeout = '1h'", "shop")
		case guard.MariaDB:
			s.Client("SET GLOBAL idle_transaction_timeout = 0", "shop")
		}
		db := s.OpenDB(s.Port)
		defer db.Close()
		box := outbox.Outbox{DB: guard.DB{SQL: db, Dialect: s.Dialect}}
		for _, test := range []struct {
			name string
			run  func(outboxTest)
		}{
			{"missing tables are an error", outboxTest.missingTables},
			{"released tables keep their rows", outboxTest.releasedTables},
			{"new resources don't deadlock", outboxTest.newResources},
			{"one resource is numbered in order", outboxTest.oneResource},
			{"busy resources starve nobody", outboxTest.busyResources},
			{"a receiver's refusal blocks one resource", outboxTest.refusingReceiver},
			{"similar names stay apart", outboxTest.similarNames},
			{"the names of a renamed table have one order", outboxTest.renamedTable},
			{"each value of a column has its own order", outboxTest.namesWithAValue},
			{"qualified names and partitions have one order", outboxTest.schemasAndPartitions},
			{"older programs' names are merged by token", outboxTest.namesOfOlderPrograms},
			{"unreadable names cause one warning", outboxTest.unreadableNames},
			{"commands follow a lowered watermark", outboxTest.loweredWatermark},
			{"older programs' commands follow a lowered watermark", outboxTest.loweredForOlderPrograms},
			{"a receiver has its own watermark to lower", outboxTest.loweredAtTheReceiver},
			{"a missing permission ends the run", outboxTest.missingPermission},
			{"a command that can't be removed is sent once", outboxTest.undeletableCommand},
			{"blocked resources hide no others", outboxTest.manyBlockedResources},
			{"a backlog does not wait for polls", outboxTest.backlogWithRarePolls},
			{"a poll does not read the backlog", outboxTest.largeBacklog},
			{"a former dispatcher changes nothing", outboxTest.formerDispatcher},
		} {
			t.Run(test.name, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
				defer cancel()
				test.run(outboxTest{t, ctx, s, box})
			})
		}
	})
}

var outboxWorker, outboxDispatcher = guard.Token{Lease: "worker", Number: 5}, guard.Token{Lease: "dispatcher", Number: 1}

func (o outboxTest) must(err error) {
	o.Helper()
	if err != nil {
		o.Fatal(err)
	}
}

func (o outboxTest) install() {
	schema, err := outbox.Schema(o.s.Dialect)
	o.must(err)
	o.s.Client(schema, "shop")
}

func (o outboxTest) reset() {
	o.install()
	_, err := o.box.DB.SQL.ExecContext(o.ctx, "DELETE FROM fencepost_outbox")
	o.must(err)
}

func (o outboxTest) add(resource string, commands int) error {
	return o.box.DB.Do(o.ctx, resource, outboxWorker, func(tx *sql.Tx) (err error) {
		for i := 0; i < commands && err == nil; i++ {
			err = o.box.Add(o.ctx, tx, resource, outboxWorker, []byte(resource))
		}
		return err
	})
}

func (o outboxTest) addAt(level sql.IsolationLevel, resource string) error {
	tx, err := o.box.DB.SQL.BeginTx(o.ctx, &sql.TxOptions{Isolation: level})
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if err := o.box.Add(o.ctx, tx, resource, outboxWorker, nil); err != nil {
		return err
	}
	return tx.Commit()
}

// dispatch runs a dispatcher until so many commands are left.
func (o outboxTest) dispatch(left int, send func(context.Context, outbox.Command) error) {
	o.Helper()
	ctx, stop := context.WithCancel(o.ctx)
	defer stop()
	ended := make(chan error, 1)
	d := outbox.Dispatcher{Outbox: o.box, Poll: 10 * time.Millisecond, Send: send, Logger: slog.New(slog.DiscardHandler)}
	go func() { ended <- d.Run(ctx, outboxDispatcher) }()
	for len(ended) == 0 && o.s.Count(ctx, o.box.DB.SQL, "SELECT count(*) FROM fencepost_outbox") > left {
		time.Sleep(10 * time.Millisecond)
	}
	stop()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		o.Fatalf("the dispatcher ended with %v", err)
	}
}

func (o outboxTest) missingTables() {
	d := outbox.Dispatcher{Outbox: o.box}
	if err := d.Run(o.ctx, outboxDispatcher); err == nil || !strings.Contains(err.Error(), "fencepost_outbox") {
		o.Errorf("got %v, want the name of the missing table", err)
	}
}

func (o outboxTest) releasedTables() {
	if o.s.Dialect == guard.MySQL {
		o.install() // 0.1.0 has no schema for it
	} else {
		released, err := os.ReadFile("testdata/outbox-0.1.0/" + string(o.s.Dialect) + ".sql")
		o.must(err)
		o.s.Client(string(released), "shop")
	}
	o.s.Client(`INSERT INTO fencepost_outbox VALUES ('old', 8, 'key', 'worker', 4, 'old', 2, 'down');
		INSERT INTO fencepost_outbox_resources VALUES ('old', 8);
		INSERT INTO fencepost_outbox_sent VALUES ('old', 'worker', 3);`, "shop")
	var got string
	send := func(_ context.Context, c outbox.Command) error {
		got += fmt.Sprintf("%d %s %d %d %t, ", c.Sequence, c.Body, c.Token.Number, c.Attempts, c.Key == "key")
		return nil
	}
	o.must(o.add("old", 1))
	o.install()
	if n := o.s.Count(o.ctx, o.box.DB.SQL, "SELECT max(token) FROM fencepost_outbox_sent"); n != 3 {
		o.Errorf("the last token sent is %d, want 3", n)
	}
	o.must(o.add("old", 1))
	o.dispatch(0, send)
	if want := "8 old 4 2 true, 9 old 5 0 false, 10 old 5 0 false, "; got != want {
		o.Errorf("got %s want %s", got, want)
	}
}

// Four workers add to a new resource each, at the same moment.
func (o outboxTest) newResources() {
	if o.s.Dialect == guard.SQLite {
		o.Skip("it has one writer at a time")
	}
	o.reset()
	for _, level := range []sql.IsolationLevel{sql.LevelReadCommitted, sql.LevelRepeatableRead, sql.LevelSerializable} {
		for round := range 10 {
			var workers sync.WaitGroup
			for worker := range 4 {
				workers.Go(func() {
					resource := fmt.Sprintf("new/%d/%d/%d", level, round, worker)
					err := o.addAt(level, resource)
					// At this level, PostgreSQL may ask any transaction to retry. Its deadlocks are 40P01.
					for err != nil && level == sql.LevelSerializable && strings.Contains(err.Error(), "SQLSTATE 40001") {
						err = o.addAt(level, resource)
					}
					if err != nil {
						o.Errorf("%s: %v", level, err)
					}
				})
			}
			workers.Wait()
		}
	}
}

func (o outboxTest) oneResource() {
	o.reset()
	var workers sync.WaitGroup
	for range 4 {
		workers.Go(func() {
			for range 5 {
				if err := o.add("shared", 1); err != nil {
					o.Error(err)
				}
			}
		})
	}
	workers.Wait()
	var last uint64
	o.dispatch(0, func(_ context.Context, c outbox.Command) error {
		if c.Sequence != last && c.Sequence != last+1 {
			o.Errorf("command %d follows %d", c.Sequence, last)
		}
		last = c.Sequence
		return nil
	})
	if last != 20 {
		o.Errorf("the last command is %d, want 20", last)
	}
}

// The commands of sixteen resources never run out: each adds another, until the quiet ones have arrived.
func (o outboxTest) busyResources() {
	o.reset()
	for i := range 16 {
		o.must(o.add(fmt.Sprint("busy/", i), 1))
	}
	o.must(o.add("quiet/1", 2))
	o.must(o.add("quiet/2", 2))
	var mu sync.Mutex
	quiet := map[string]bool{}
	o.dispatch(0, func(_ context.Context, c outbox.Command) error {
		mu.Lock()
		defer mu.Unlock()
		if strings.HasPrefix(c.Resource, "quiet") {
			quiet[c.Key] = true
		} else if len(quiet) < 4 {
			return o.add(c.Resource, 1)
		}
		return nil
	})
}

func (o outboxTest) refusingReceiver() {
	o.reset()
	refusals := map[string]error{"stale": &guard.RefusedError{Reason: guard.ErrStale}, "wrong": guard.ErrWrongLease, "cancelled": context.Canceled}
	for resource := range refusals {
		o.must(o.add(resource, 1))
	}
	o.must(o.add("healthy", 2))
	o.dispatch(len(refusals), func(ctx context.Context, c outbox.Command) error {
		for c.Resource == "healthy" && o.s.Count(o.ctx, o.box.DB.SQL, "SELECT count(*) FROM fencepost_outbox WHERE attempts > 1 AND resource <> 'healthy'") < len(refusals) && ctx.Err() == nil {
			time.Sleep(10 * time.Millisecond)
		}
		return refusals[c.Resource]
	})
}

func (o outboxTest) similarNames() {
	o.reset()
	names := []string{"name/a", "name/A", "name/a ", "name/ä", "name/🙂", "name/🙃", "name/'?"}
	for _, name := range names {
		o.must(o.add(name, 1))
	}
	o.dispatch(0, func(_ context.Context, c outbox.Command) error {
		if c.Sequence != 1 || c.Resource != string(c.Body) {
			o.Errorf("%q arrived as command %d of %q", c.Body, c.Sequence, c.Resource)
		}
		return nil
	})
	tx, err := o.box.DB.SQL.BeginTx(o.ctx, nil)
	o.must(err)
	defer tx.Rollback()
	if err := o.box.Add(o.ctx, tx, outbox.Self, outboxDispatcher, nil); err == nil {
		o.Error("a command was added to the dispatcher's own resource")
	}
}

func (o outboxTest) formerDispatcher() {
	o.reset()
	o.must(o.add("last", 2))
	d := outbox.Dispatcher{Outbox: o.box, Send: func(ctx context.Context, _ outbox.Command) error {
		return o.box.DB.Fence(ctx, outbox.Self, guard.Token{Lease: outboxDispatcher.Lease, Number: 2})
	}}
	err := d.Run(o.ctx, outboxDispatcher)
	if left := o.s.Count(o.ctx, o.box.DB.SQL, "SELECT count(*) FROM fencepost_outbox"); !errors.Is(err, guard.ErrStale) || left != 2 {
		o.Errorf("got %v and %d commands left, want ErrStale and 2", err, left)
	}
}
