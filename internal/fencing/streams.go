package fencing

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// This file detects a job that deadlocks with itself. A stream is a result too large for its Buffer, so its statement
// stays uncommitted, and keeps its locks, until the job has read on. If the job updates those rows while it reads
// them, the update waits for the stream, and the stream waits for the job. The database sees no deadlock, because one
// half of it is in the program.
//
// So in PostgreSQL, a statement that starts while a stream is open is watched, and cancelled if it waits for that
// stream. MariaDB and MySQL show locks only to administrators, but their lock waits time out.

const (
	// stallTime is how long a stream must go unread before a statement that waits for it fails.
	stallTime = time.Second
	// guessAfter is how much longer the statement may run if the database can't be asked what it waits for.
	guessAfter = 5 * time.Second
)

// blockedByQuery is a query that returns more than 0 if the first backend waits for the second, directly or indirectly.
const blockedByQuery = "WITH RECURSIVE chain (pid) AS (SELECT %d UNION SELECT pg_catalog.unnest(pg_catalog.pg_blocking_pids(pid)) FROM chain) " +
	"SELECT pg_catalog.count(*) FROM chain WHERE pid = %d"

var errWaitsForStream = errors.New("the statement is stuck behind a result of more than 16 MiB that this job is still reading, " +
	"whose locks the fence holds until it is read: read and close those rows first, or fetch fewer at a time")

// probablyLocks reports whether a text for PostgreSQL writes or locks rows, judging by its keywords: a write or FOR
// UPDATE, FOR SHARE or KEY SHARE, or CALL or EXECUTE as the text's first word.
func probablyLocks(text string) bool {
	for previous, word := range wordPairs(text) {
		switch {
		case isOneOf(word, "INSERT", "UPDATE", "DELETE", "MERGE"),
			isOneOf(word, "SHARE") && isOneOf(previous, "FOR", "KEY"),
			isOneOf(word, "CALL", "EXECUTE") && previous == "":
			return true
		}
	}
	return false
}

// A numberer is a DriverTx that can return the first value of a query's first row, or 0 if there is no row.
type numberQuerier interface {
	Number(ctx context.Context, query string, args ...any) (int64, error)
}

// A stream is the open result of a statement in auto-commit mode that exceeds its Buffer.
type stream struct {
	backend         int64        // the process id of its PostgreSQL backend, or 0 if unknown
	probablyLocking bool         // judging by its SQL
	reads           atomic.Int64 // grows whenever the job reads from the stream or closes it
}

// streams lists the open streams of one job.
type streams struct {
	mu   sync.Mutex // guards open
	open []*stream
}

// openStream registers the running statement's result as a stream, if the statement is in auto-commit mode.
func (t *Tx) openStream() {
	if !t.autoCommit {
		return
	}
	t.stream = &stream{backend: t.backend, probablyLocking: t.scope.isPostgres() && slices.ContainsFunc(t.queries, probablyLocks)}
	all := t.scope.streams
	all.mu.Lock()
	defer all.mu.Unlock()
	all.open = append(all.open, t.stream)
}

func (t *Tx) closeStream() {
	if t.stream == nil {
		return
	}
	t.stream.reads.Add(1)
	all := t.scope.streams
	all.mu.Lock()
	defer all.mu.Unlock()
	all.open = slices.DeleteFunc(all.open, func(s *stream) bool { return s == t.stream })
}

// positions returns how far each open stream has been read, or nil if none is open.
func (s *streams) positions() map[*stream]int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.open) == 0 {
		return nil
	}
	positions := make(map[*stream]int64)
	for _, open := range s.open {
		positions[open] = open.reads.Load()
	}
	return positions
}

// A watch cancels one statement if it waits for a stream.
type watch struct {
	statement context.Context         // the context in which the statement runs
	cancel    context.CancelCauseFunc // cancels that context
	stop      context.CancelFunc      // ends the watching, but not the statement
	running   sync.WaitGroup          // the watching goroutine
}

// Watch returns the context in which to run a statement that Before has allowed. That context is cancelled if the
// statement waits for one of the job's streams. Pass the original context to After and Finish.
func (t *Tx) Watch(ctx context.Context) context.Context {
	// No watch is needed outside PostgreSQL, if one is running already, or if no stream is open. Nor is one needed in a
	// read-only transaction (fenceQueried is false): it waits for no row, and the query below would take its snapshot.
	if !t.scope.isPostgres() || !t.fenceQueried || t.watch != nil || t.scope.streams.positions() == nil {
		return ctx
	}
	if driver, ok := t.driver.(numberQuerier); ok && t.backend == 0 {
		t.backend, _ = driver.Number(ctx, "SELECT pg_catalog.pg_backend_pid()") // if this fails, the statement will fail, too
	}
	w := &watch{}
	w.statement, w.cancel = context.WithCancelCause(ctx)
	watching, stop := context.WithCancel(w.statement)
	w.stop = stop
	backend := t.backend
	w.running.Go(func() {
		if t.scope.awaitDeadlock(watching, backend) {
			w.cancel(errWaitsForStream)
		}
	})
	t.watch = w
	return w.statement
}

// StopWatching stops the watch without cancelling the statement. Call it when the statement has answered, but its rows
// are still open.
func (t *Tx) StopWatching() {
	if t.watch != nil {
		t.watch.stop()
		t.watch.running.Wait()
	}
}

// endWatch stops and removes the watch, if there is one, and reports whether it has cancelled the statement.
func (t *Tx) endWatch() bool {
	w := t.watch
	if w == nil {
		return false
	}
	t.StopWatching()
	t.watch = nil
	w.cancel(nil)
	return context.Cause(w.statement) == errWaitsForStream
}

// awaitDeadlock returns true once the backend waits for a stream that nobody reads, or false when ctx ends.
func (s *Scope) awaitDeadlock(ctx context.Context, backend int64) bool {
	for {
		positions := s.streams.positions()
		select {
		case <-ctx.Done():
			return false
		case <-time.After(stallTime):
		}
		for open, position := range positions {
			stalled := func() bool { return open.reads.Load() == position }
			// waitsFor can take seconds, so check afterwards that the stream is still unread.
			if stalled() && s.waitsFor(ctx, backend, open) && stalled() {
				return ctx.Err() == nil
			}
		}
	}
}

// waitsFor reports whether backend waits for a lock of the stream. It asks PostgreSQL on another connection. If that
// is impossible, as when the pool has none to spare, it waits for guessAfter, and then guesses from the stream's SQL.
func (s *Scope) waitsFor(ctx context.Context, backend int64, open *stream) bool {
	ctx, cancel := context.WithTimeout(ctx, guessAfter)
	defer cancel()
	if backend != 0 && open.backend != 0 {
		if count, err := s.queryNumber(ctx, fmt.Sprintf(blockedByQuery, backend, open.backend)); err == nil {
			return count > 0
		}
	}
	<-ctx.Done()
	return open.probablyLocking
}

// queryNumber runs a query in a separate transaction, and returns the number that it yields.
func (s *Scope) queryNumber(ctx context.Context, query string) (int64, error) {
	tx, err := s.config.Begin(ctx)
	if err != nil {
		return 0, err
	}
	defer tx.Rollback(ctx)
	driver, ok := tx.(numberQuerier)
	if !ok {
		return 0, errors.ErrUnsupported
	}
	return driver.Number(ctx, query)
}
