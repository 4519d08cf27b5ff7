package fencing

import (
	"context"
	"errors"
	"slices"
	"strings"
)

// This file deals with PostgreSQL's transaction snapshots. Above READ COMMITTED, a transaction's first query takes the
// snapshot. A job may run LOCK before that query, in order to see everything that was committed while it waited for
// the lock. But the guard's call is a query and comes first, so the job would silently read old data. The fence
// refuses such a LOCK.
//
// The tokenizer's argument true selects PostgreSQL's syntax.

// requireReadCommitted is a query that fails above READ COMMITTED, and otherwise does nothing. It tries to lower the
// isolation level, which PostgreSQL refuses after a query, with the SQLSTATE activeTransaction.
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
	for words := range leadingWords(text, true) {
		switch words[0] {
		case "LOCK":
			return lockFirst
		// These statements take no snapshot, so the next one decides.
		case "SET", "RESET", "SHOW", "BEGIN", "START", "SAVEPOINT", "RELEASE", "ROLLBACK",
			"LISTEN", "NOTIFY", "UNLISTEN", "FETCH", "MOVE", "CHECKPOINT":
		default:
			return snapshotFirst
		}
	}
	return neitherFirst
}

// refuseLockAfterSnapshot refuses a LOCK that precedes the job's first query, but follows the fence's snapshot.
func (t *Tx) refuseLockAfterSnapshot(ctx context.Context, queries []string) error {
	if err := t.keepReadOnly(ctx, queries); err != nil {
		return err
	}
	for _, query := range queries {
		if t.lockAllowed {
			break
		}
		first := openingOf(query)
		if first == lockFirst && t.fenceQueried {
			return t.allowLocks(ctx)
		}
		t.lockAllowed = first == snapshotFirst
	}
	return nil
}

// allowLocks asks the server for the isolation level. It returns errLockAfterSnapshot above READ COMMITTED, and
// otherwise allows LOCK for the rest of the transaction.
func (t *Tx) allowLocks(ctx context.Context) error {
	err := t.driver.Exec(ctx, requireReadCommitted)
	if SQLState(err) == activeTransaction {
		return errLockAfterSnapshot
	}
	t.lockAllowed = err == nil
	return err
}

// keepReadOnly keeps a read-only transaction, which has no guard, from becoming writable. PostgreSQL allows that switch
// only until the first query, so keepReadOnly sends a query. That query also takes the snapshot, so it is sent only if
// the job is about to try the switch.
func (t *Tx) keepReadOnly(ctx context.Context, queries []string) error {
	if t.fenceQueried || !slices.ContainsFunc(queries, maySetReadWrite) {
		return nil
	}
	t.fenceQueried = true
	return t.driver.Exec(ctx, "SELECT 1")
}

// maySetReadWrite reports whether a text has a SET that may make the transaction writable.
func maySetReadWrite(text string) bool {
	if isPlainStatement(text) {
		return false
	}
	for words := range leadingWords(text, true) {
		if words[0] == "SET" && slices.ContainsFunc(words, namesAccessMode) {
			return true
		}
	}
	return false
}

// namesAccessMode reports whether a word of a SET is the WRITE of READ WRITE, or the setting transaction_read_only,
// perhaps in quotes.
func namesAccessMode(word string) bool {
	return word == "WRITE" || strings.Trim(word, quotes) == "TRANSACTION_READ_ONLY"
}
