package fencing

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Some statements behave differently under the fence, because it adds a transaction and its own SQL. This file refuses
// the statements whose result would change silently, and adds the cause and a remedy to errors that the fence may have
// caused.
//
// It uses the tokenizer of statements.go, whose bool argument selects PostgreSQL's syntax (true) or MySQL's (false).

// longIdle is the idle time after which a broken connection may be due to the idle timeout that the guard sets. That
// timeout is the takeover timeout: how long a new holder waits for a former holder's transaction.
const longIdle = time.Second

const idleAdvice = "fencepost's guard limits a fenced transaction's idle time to the takeover timeout, unless its owner may end the session: " +
	"run GRANT pg_signal_backend TO the owner of schema fencepost, and don't connect as a superuser. A lower limit of your own also applies"

var errDiagnosticsLost = errors.New("the fence's own SQL has replaced the warnings and row counts of the previous statement: " +
	"run both statements in one transaction, or use the first one's result and error")

// A needsTransactionError refuses a statement, such as LOCK, that PostgreSQL rejects in auto-commit mode. Inside the
// fence's transaction it would succeed, but have no lasting effect. The value is the statement's first word.
type needsTransactionError string

func (e needsTransactionError) Error() string {
	return string(e) + " can only be used in a transaction, and that of the fence ends with the statement: call Begin first (SQLSTATE 25P01)"
}

// SQLState returns the code that PostgreSQL would have returned without the fence.
func (needsTransactionError) SQLState() string { return "25P01" }

// refuseIfNeedsTransaction returns a needsTransactionError if a text for PostgreSQL in auto-commit mode is a single
// statement that needs a transaction. Several statements pass, because PostgreSQL runs them in one implicit
// transaction.
func refuseIfNeedsTransaction(text string) error {
	// Let an ordinary SELECT, INSERT, UPDATE or DELETE pass. A single word passes too, because pgx accepts the name of
	// a prepared statement in place of SQL.
	if isPlainStatement(text) || !strings.ContainsAny(text, " \t\r\n*") {
		return nil
	}
	all := slices.Collect(leadingWords(text, true))
	if len(all) != 1 {
		return nil
	}
	verb := all[0][0]
	if verb == "LOCK" || verb == "SAVEPOINT" || verb == "DECLARE" && !isWithHold(text) {
		return needsTransactionError(verb)
	}
	return nil
}

// isWithHold reports whether a DECLARE makes a cursor that outlives its transaction.
func isWithHold(text string) bool {
	for previous, word := range wordPairs(text) {
		if isOneOf(word, "FOR") { // the cursor's options end here, and its query begins
			break
		}
		if isOneOf(previous, "WITH") && isOneOf(word, "HOLD") {
			return true
		}
	}
	return false
}

// diagnostics are a set of the things that MariaDB and MySQL remember of the previous statement.
type diagnostics int

const (
	warnings diagnostics = 1 << iota
	rowCount
	foundRows
)

// diagnosticsReadBy returns the diagnostics that the first statement of a text reads, as with SHOW WARNINGS or
// ROW_COUNT().
func diagnosticsReadBy(text string) (read diagnostics) {
	text = withoutComments(text, false)
	var previous string
	for rest := text; rest != "" && rest[0] != ';'; {
		length, isWord := nextToken(rest, false)
		word := rest[:length]
		before := text[:len(text)-len(rest)]
		rest = rest[length:]
		if !isWord {
			continue
		}
		arguments, opens := strings.CutPrefix(strings.TrimSpace(rest), "(")
		isCallWithoutArguments := opens && strings.HasPrefix(strings.TrimSpace(arguments), ")")
		isSystemVariable := strings.HasSuffix(before, "@@") || isOneOf(previous, "SESSION") && strings.HasSuffix(before, "@@"+previous+".")
		switch {
		// SHOW WARNINGS, SHOW ERRORS and SHOW COUNT(*) read the warnings, as do two variables. After a comma, dot or
		// backquote, SHOW is taken for a name instead.
		case isOneOf(previous, "SHOW") && isOneOf(word, "WARNINGS", "ERRORS", "COUNT") && !strings.ContainsAny(before, ",.`"),
			isSystemVariable && isOneOf(word, "WARNING_COUNT", "ERROR_COUNT"):
			read |= warnings
		case isCallWithoutArguments && isOneOf(word, "ROW_COUNT"):
			read |= rowCount
		case isCallWithoutArguments && isOneOf(word, "FOUND_ROWS"):
			read |= foundRows
		}
		previous = word
	}
	return read
}

func isOneOf(word string, choices ...string) bool {
	return slices.ContainsFunc(choices, func(choice string) bool { return strings.EqualFold(word, choice) })
}

// refuseSilentDifferences refuses the statements whose results the fence would silently change.
func (t *Tx) refuseSilentDifferences(queries []string) error {
	switch {
	case len(queries) != 1:
		return nil
	case t.scope.isPostgres() && t.autoCommit:
		return refuseIfNeedsTransaction(queries[0])
	case !t.scope.isPostgres() && t.lostDiagnostics != 0 && t.lostDiagnostics&diagnosticsReadBy(queries[0]) != 0:
		return errDiagnosticsLost
	}
	t.lostDiagnostics = 0 // from now on, the diagnostics are those of the job's own statement
	return nil
}

// addAdvice adds the cause and a remedy to a statement's error, if the fence may have caused it.
func (t *Tx) addAdvice(err error) error {
	state := SQLState(err)
	switch {
	// The statement can't run inside a transaction (VACUUM, for example), or has tried to end it.
	case t.autoCommit && (state == activeTransaction || state == invalidTermination):
		t.noteRefusal()
		return fmt.Errorf("%w: the fence gives each statement a transaction: run it unfenced on the original pool", err)
	// A statement such as SET TRANSACTION had to precede the first query. The job has sent none yet (lockAllowed is
	// false), but the fence has.
	case state == activeTransaction && t.scope.isPostgres() && t.fenceQueried && !t.lockAllowed:
		return fmt.Errorf("%w: the fence has sent the transaction's first query: pass the options to BeginTx", err)
	// A lock wait has timed out while the job has an open stream, which may hold that lock.
	case Find(err, isLockWaitTimeout) && t.scope.streams.positions() != nil:
		return fmt.Errorf("%w: perhaps %v", err, errWaitsForStream)
	}
	return err
}

// isLockWaitTimeout recognizes that error of MariaDB and MySQL, which has no SQLSTATE of its own.
func isLockWaitTimeout(err error) bool {
	const lockWaitTimeout = 1205
	number, _ := Field[uint16](err, "Number")
	return number == lockWaitTimeout
}

// addIdleAdvice adds idleAdvice to err if PostgreSQL has, or may have, terminated the transaction for being idle. Not
// every driver reports the reason, so an error without a SQLSTATE after a long idle time counts, too.
func (t *Tx) addIdleAdvice(err error) error {
	state := SQLState(err)
	switch {
	// The first two cases get no advice: there is no error, the guard has set no idle timeout, or the error has another
	// known cause.
	case err == nil || !t.scope.isPostgres() || !t.fenceQueried || t.scope.Err() != nil:
	case errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, errWaitsForStream):
	case state == idleTimeout:
		return fmt.Errorf("%w: %s", err, idleAdvice)
	case state == "" && t.wasIdle:
		return fmt.Errorf("%w: the transaction may have been idle for too long: %s", err, idleAdvice)
	}
	return err
}

// explainGuardFailure returns the error for a call of the guard that has failed, but has not refused the token.
func (s *Scope) explainGuardFailure(resource string, err error) error {
	if ended := s.RefuseIfEnded(); ended != nil {
		return ended
	}
	switch state := SQLState(err); {
	case MayHaveEndedSession(err): // the job's statement would have got the same error
		return err
	case state == readOnlyTransaction || state == insufficientPrivilege:
		s.sessions.discardIfChanged() // the guard fails before the job could undo the setting that causes this
		return fmt.Errorf("guard %s: %w: the fence needs a session that may write: "+
			"use a read-only transaction, or change the role inside a transaction", resource, err)
	case !isTransient(state): // a new transaction would fail, too
		s.sessions.discardOnClose.Store(true)
	}
	return fmt.Errorf("guard %s: %w", resource, err)
}
