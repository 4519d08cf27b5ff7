package fencing

import (
	"context"
	"errors"
	"slices"
	"strings"
)

// Above READ COMMITTED, PostgreSQL takes a transaction's snapshot at its first query. A job runs LOCK before
// that query, to see what was committed while it waited. After a query of the fence, it would read old data.

// requireReadCommitted fails with activeTransaction above READ COMMITTED, because the level can't change after a query.
const requireReadCommitted = "SELECT pg_catalog.set_config('transaction_isolation', 'read committed', true) " +
	"WHERE pg_catalog.current_setting('transaction_isolation') IN ('repeatable read', 'serializable')"

var errLockAfterSnapshot = errors.New("a fenced transaction above READ COMMITTED can't begin with LOCK: " +
	"the fence has already taken the snapshot, so the job would read old data: use READ COMMITTED")

// An opening says whether a LOCK or a snapshot comes first in a text. See testdata/sql/README.md.
type opening int

const (
	neitherFirst opening = iota
	lockFirst
	snapshotFirst
)

func openingOf(text string) opening {
	if isPlainStatement(text) {
		return snapshotFirst
	}
	for words := range statements(text, true) {
		switch words[0] {
		case "LOCK":
			return lockFirst
		case "SET", "RESET", "SHOW", "BEGIN", "START", "SAVEPOINT", "RELEASE", "ROLLBACK",
			"LISTEN", "NOTIFY", "UNLISTEN", "FETCH", "MOVE", "CHECKPOINT":
		default:
			return snapshotFirst
		}
	}
	return neitherFirst
}

// checkSnapshot refuses a LOCK that precedes the job's first query, but follows the fence's snapshot.
func (t *Tx) checkSnapshot(ctx context.Context, queries []string) error {
	if err := t.keepReadOnly(ctx, queries); err != nil {
		return err
	}
	for _, query := range queries {
		if t.mayLock {
			break
		}
		first := openingOf(query)
		if first == lockFirst && t.fenceQueried {
			return t.allowLocks(ctx)
		}
		t.mayLock = first == snapshotFirst
	}
	return nil
}

// allowLocks fails above READ COMMITTED.
func (t *Tx) allowLocks(ctx context.Context) error {
	err := t.driver.Exec(ctx, requireReadCommitted)
	if SQLState(err) == activeTransaction {
		return errLockAfterSnapshot
	}
	t.mayLock = err == nil
	return err
}

// keepReadOnly keeps an unguarded transaction from becoming writable, which PostgreSQL allows until its first query.
// A query also takes the snapshot, so it sends one only if the job is about to try.
func (t *Tx) keepReadOnly(ctx context.Context, queries []string) error {
	if t.fenceQueried || !slices.ContainsFunc(queries, maySetReadWrite) {
		return nil
	}
	t.fenceQueried = true
	return t.driver.Exec(ctx, "SELECT 1")
}

func maySetReadWrite(text string) bool {
	if isPlainStatement(text) {
		return false
	}
	for words := range statements(text, true) {
		if words[0] == "SET" && slices.ContainsFunc(words, namesAccessMode) {
			return true
		}
	}
	return false
}

func namesAccessMode(word string) bool {
	return word == "WRITE" || strings.Trim(word, quotes) == "TRANSACTION_READ_ONLY"
}
