package faults

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http/httptest"
	"strings"
	"syscall"
	"testing"
	"time"

	"fencepost/guard"
	"fencepost/guard/outbox"
	"fencepost/scripts/tests/databases/internal/dbserver"
)

// Dispatchers are killed, and stopped until others have taken over. Every command that was
// committed arrives, in order, and the receiver can tell repetitions.
func TestEveryCommandArrives(t *testing.T) {
	dbserver.Each(t, func(t *testing.T, s *dbserver.Server) {
		schema, err := outbox.Schema(s.Dialect)
		if err != nil {
			t.Fatal(err)
		}
		s.Client(tables[s.Dialect]+balance+schema, "shop")
		c, db := gather(t, s), s.OpenDB(s.Port)
		defer db.Close()
		box := &inbox{from: make(map[string]int)}
		receiver, lease := httptest.NewServer(box), httptest.NewServer(grants())
		defer receiver.Close()
		defer lease.Close()
		ctx, cancel := context.WithTimeoutCause(t.Context(), 15*time.Minute, errors.New("it takes too long"))
		defer cancel()
		next := func() *worker {
			path := fmt.Sprintf("/%d", len(c.workers))
			return c.start(job{Do: "dispatch", Inbox: receiver.URL + path, Tokens: lease.URL})
		}
		until := func(what string, done func() bool) {
			t.Helper()
			for !done() {
				if ctx.Err() != nil {
					t.Fatalf("%s: %v", what, context.Cause(ctx))
				}
				time.Sleep(time.Millisecond)
			}
		}
		// The dispatcher has the lease when a command of its own arrives. One of its forerunner's
		// may still be under way.
		more := func(d *worker) {
			t.Helper()
			path := strings.TrimPrefix(d.job.Inbox, receiver.URL)
			had := box.received(path)
			until("no command arrives", func() bool { return box.received(path) > had })
		}
		for i := range 4 {
			c.start(job{Do: "command", Worker: i})
		}
		d := next()
		for range faults() {
			more(d)
			c.end(d)
			d = next()
			more(d)
			paused := d
			c.stopOutsideTransaction(paused)
			if s.Port == 0 { // in SQLite, a stopped process can hold up all others all the same
				time.AfterFunc(time.Second, func() { paused.Process.Signal(syscall.SIGCONT) })
			}
			d = next()
			more(d)
			paused.Process.Signal(syscall.SIGCONT) // it may have ended by now
			paused.Wait()                          // it learns that it has lost its lease
		}
		for _, w := range c.workers {
			if w != d {
				c.end(w)
			}
		}
		awaitLastCommit(s, ctx, db)
		until("commands are left", func() bool { return s.Count(ctx, db, "SELECT count(*) FROM fencepost_outbox") == 0 })
		rows, err := db.QueryContext(ctx, "SELECT token FROM history ORDER BY id")
		if err != nil {
			t.Fatal(err)
		}
		defer rows.Close()
		i := 0
		for ; rows.Next(); i++ {
			var token string
			if err := rows.Scan(&token); err != nil {
				t.Fatal(err)
			}
			if i >= len(box.bodies) || box.bodies[i] != token {
				t.Fatalf("change %d was made by token %s, and its command has not arrived in its place", i, token)
			}
		}
		if rows.Err() != nil || i != len(box.bodies) || box.gaps > 0 {
			t.Errorf("%d changes, %d commands, %d gaps, %v", i, len(box.bodies), box.gaps, rows.Err())
		}
		t.Logf("%d commands, %d repetitions, %d kills and as many stops", i, box.duplicates, faults())
	})
}

// A command that was added without the guard, with an older token than the one before it,
// blocks its resource until it is skipped.
func TestACommandPastTheGuardIsNotSent(t *testing.T) {
	dbserver.Each(t, func(t *testing.T, s *dbserver.Server) {
		box := dbserver.OpenOutbox(t, s)
		db := box.DB
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		add := func(token uint64) {
			t.Helper()
			tk := guard.Token{Lease: "l", Number: token}
			if err := db.Do(ctx, "r", tk, func(tx *sql.Tx) error { return box.Add(ctx, tx, "r", tk, []byte{byte(token)}) }); err != nil {
				t.Fatal(err)
			}
		}
		add(5)
		add(6)
		s.Client("UPDATE fencepost_outbox SET token = 4 WHERE sequence = 2;", "shop")
		add(7)
		sent := make(chan outbox.Command)
		d := outbox.Dispatcher{Outbox: box, Poll: time.Millisecond, Send: func(_ context.Context, c outbox.Command) error { sent <- c; return nil }}
		ended := make(chan error, 1)
		ctx2, stop := context.WithCancel(ctx)
		go func() { ended <- d.Run(ctx2, guard.Token{Lease: "d", Number: 1}) }()
		if c := <-sent; c.Sequence != 1 || c.Body[0] != 5 {
			t.Errorf("first came %+v", c)
		}
		for s.Count(ctx, db.SQL, "SELECT count(*) FROM fencepost_outbox WHERE sequence = 2 AND attempts > 0 AND problem LIKE '%without the guard%'") == 0 {
			time.Sleep(time.Millisecond)
		}
		if err := box.Skip(ctx, "r", 2); err != nil {
			t.Error(err)
		}
		if c := <-sent; c.Sequence != 3 || c.Body[0] != 7 {
			t.Errorf("after the skip came %+v", c)
		}
		stop()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	})
}
