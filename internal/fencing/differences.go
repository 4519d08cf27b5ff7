package fencing

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Where a job can't get what it gets without the fence, its error names the fence and the way out.

// longIdle is the idle time after which a broken connection may be due to the guard's limit.
const longIdle = time.Second

const idleAdvice = "fencepost's guard limits a fenced transaction's idle time to the takeover timeout, unless its owner may end the session: " +
	"run GRANT pg_signal_backend TO the owner of schema fencepost, and don't connect as a superuser. A lower limit of your own also applies"

var errDiagnosticsLost = errors.New("the fence's own SQL has replaced the warnings and row counts of the previous statement: " +
	"run both statements in one transaction, or use the first one's result and error")

// A needsTransactionError is for a statement that would succeed, to no effect, only because of the fence's transaction.
type needsTransactionError string

func (e needsTransactionError) Error() string {
	return string(e) + " can only be used in a transaction, and that of the fence ends with the statement: call Begin first (SQLSTATE 25P01)"
}

// SQLState is that of PostgreSQL's error without the fence.
func (needsTransactionError) SQLState() string { return "25P01" }

// checkAlone checks a text that PostgreSQL gets in auto-commit mode. Several statements form a transaction of their own.
func checkAlone(text string) error {
	if isPlainStatement(text) || !strings.ContainsAny(text, " \t\r\n*") { // pgx also takes a prepared statement's name
		return nil
	}
	all := slices.Collect(statements(text, true))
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
		if isOneOf(word, "FOR") {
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

// diagnosticsIn returns those that the first statement of a text reads.
func diagnosticsIn(text string) (read diagnostics) {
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
		isCall := opens && strings.HasPrefix(strings.TrimSpace(arguments), ")")
		isVariable := strings.HasSuffix(before, "@@") || isOneOf(previous, "SESSION") && strings.HasSuffix(before, "@@"+previous+".")
		switch {
		case isOneOf(previous, "SHOW") && isOneOf(word, "WARNINGS", "ERRORS", "COUNT") && !strings.ContainsAny(before, ",.`"),
			isVariable && isOneOf(word, "WARNING_COUNT", "ERROR_COUNT"):
			read |= warnings
		case isCall && isOneOf(word, "ROW_COUNT"):
			read |= rowCount
		case isCall && isOneOf(word, "FOUND_ROWS"):
			read |= foundRows
		}
		previous = word
	}
	return read
}

func isOneOf(word string, choices ...string) bool {
	return slices.ContainsFunc(choices, func(choice string) bool { return strings.EqualFold(word, choice) })
}

// checkDifferences refuses the statements whose results the fence would silently change.
func (t *Tx) checkDifferences(queries []string) error {
	switch {
	case len(queries) != 1:
		return nil
	case t.scope.isPostgres() && t.autoCommit:
		return checkAlone(queries[0])
	case !t.scope.isPostgres() && t.replaced != 0 && t.replaced&diagnosticsIn(queries[0]) != 0:
		return errDiagnosticsLost
	}
	t.replaced = 0
	return nil
}

// explain adds the way out to a statement's error, if the fence has caused it.
func (t *Tx) explain(err error) error {
	state := SQLState(err)
	switch {
	case t.autoCommit && (state == activeTransaction || state == invalidTermination):
		t.noteRefusal()
		return fmt.Errorf("%w: the fence gives each statement a transaction: run it unfenced on the original pool", err)
	case state == activeTransaction && t.scope.isPostgres() && t.fenceQueried && !t.mayLock:
		return fmt.Errorf("%w: the fence has sent the transaction's first query: pass the options to BeginTx", err)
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

// explainIdle names the guard and the grant if PostgreSQL has ended an idle transaction. Not every driver passes on why.
func (t *Tx) explainIdle(err error) error {
	state := SQLState(err)
	switch {
	case err == nil || !t.scope.isPostgres() || !t.fenceQueried || t.scope.Err() != nil:
	case errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, errWaitsForStream):
	case state == idleTimeout:
		return fmt.Errorf("%w: %s", err, idleAdvice)
	case state == "" && t.wasIdle:
		return fmt.Errorf("%w: the transaction may have been idle for too long: %s", err, idleAdvice)
	}
	return err
}

// guardFailed returns the error for a call of the guard that has failed, but has not refused the token.
func (s *Scope) guardFailed(resource string, err error) error {
	if ended := s.Admit(); ended != nil {
		return ended
	}
	switch state := SQLState(err); {
	case MayHaveEndedSession(err): // the job's statement would have met the same
		return err
	case state == readOnlyTransaction || state == insufficientPrivilege:
		s.sessions.discard() // the job can't even undo its setting
		return fmt.Errorf("guard %s: %w: the fence needs a session that may write: "+
			"use a read-only transaction, or change the role inside a transaction", resource, err)
	case !isTransient(state):
		s.sessions.refused.Store(true)
	}
	return fmt.Errorf("guard %s: %w", resource, err)
}
