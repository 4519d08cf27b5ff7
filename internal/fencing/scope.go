// Package fencing calls the SQL guard in every transaction of a lease's holder, whatever the driver.
// The adapters for database/sql (package guard) and for pgx (in the module integrations) share it.
// A program may combine an older integrations with this package, so its exported names stay as they are.
package fencing

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// ErrSetup matches the errors that only a change of the set-up cures.
var ErrSetup = errors.New("the guard's set-up is wrong")

var errClosed = errors.New("the fenced handle is closed")

const (
	// beginAttempts limits how often a transaction is begun, if its guard meets a transient error.
	beginAttempts = 6
	// CleanupTimeout limits each call that follows an error: a rollback, or finding out what has happened.
	CleanupTimeout = 30 * time.Second
	// Pause is the time after which a holder may have been replaced. A successor waits longer
	// than this before it ends a session, so a transaction that commits sooner needs no check.
	Pause = 10 * time.Millisecond
)

// A Lease is guard.Lease.
type Lease interface {
	Name() string
	Token() uint64
	Slots() uint64
	Context() context.Context
	ReportStale()
}

// A DriverTx is an open transaction of a driver. Commit and Rollback give a broken connection
// back to its pool, so that a pool of one connection has room for a new one.
type DriverTx interface {
	Exec(ctx context.Context, query string, args ...any) error
	Commit(ctx context.Context) error
	Rollback(ctx context.Context) error
}

// A BeginFunc begins a transaction of a driver.
type BeginFunc func(context.Context) (DriverTx, error)

// Config describes a Scope.
type Config struct {
	Lease     Lease
	Resources []string // if there are none, the scope guards "lease:NAME"
	Dialect   string   // postgres, mariadb or mysql
	Outer     *Scope   // an enclosing scope on the same pool, whose guard and end also apply; may be nil
	// Begin begins a transaction of the scope's own, at READ COMMITTED in PostgreSQL.
	Begin BeginFunc
	// Refused turns the driver's error for a stale token or a wrong lease into the public type.
	Refused func(resource string, cause error) error
	// Discard keeps the pool from reusing the connections that the job has used so far. A nested scope calls that of the outermost.
	Discard func()
}

// A Scope is the time for which a pool is bound to a lease. It is safe for concurrent use.
type Scope struct {
	config  Config
	call    string // the statement that guards a resource
	life    context.Context
	end     context.CancelFunc
	stale   atomic.Pointer[error] // the first refusal of the token
	settled sync.Once

	// Nested scopes share these.
	sessions *sessions
	streams  *streams
}

// Open starts a scope. From then on, the database refuses the lease's former holders.
func Open(ctx context.Context, config Config) (*Scope, error) {
	lease := config.Lease
	if lease.Slots() > 1 {
		return nil, fmt.Errorf("lease %s has %d slots, whose holders would refuse each other: use an exclusive lease", lease.Name(), lease.Slots())
	}
	if slices.Contains(config.Resources, "") {
		return nil, errors.New("the name of a resource is empty")
	}
	config.Resources = slices.Compact(slices.Sorted(slices.Values(config.Resources)))
	if len(config.Resources) == 0 {
		config.Resources = []string{"lease:" + lease.Name()}
	}
	s := &Scope{config: config, sessions: &sessions{discardUsed: config.Discard}, streams: &streams{}}
	s.life, s.end = context.WithCancel(lease.Context())
	if config.Outer != nil {
		s.streams = config.Outer.streams
		detach := context.AfterFunc(config.Outer.life, s.end)
		context.AfterFunc(s.life, func() { detach() })
	}
	var err error
	for _, call := range s.calls() {
		s.call = call
		err = s.fence(ctx)
		if !s.isMissingCall(err) {
			break
		}
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	if config.Outer != nil { // only now, because a failed Open refuses nothing of the outer job
		s.sessions = config.Outer.sessions
	}
	context.AfterFunc(s.life, s.Close)
	return s, nil
}

// Close ends the scope. Its transactions can no longer commit.
func (s *Scope) Close() {
	s.end()
	s.settled.Do(s.settle)
}

// Context returns a context that ends with the scope or the lease.
func (s *Scope) Context() context.Context { return s.life }

// Err returns why the scope may run no more statements, or nil. It checks the lease's deadline.
func (s *Scope) Err() error {
	if outer := s.config.Outer; outer != nil {
		if err := outer.Err(); err != nil {
			return err
		}
	}
	lease := s.config.Lease.Context()
	var ended error
	if lease.Err() != nil {
		ended = context.Cause(lease)
	}
	stale := s.stale.Load()
	switch {
	case stale != nil && ended != nil:
		return fmt.Errorf("%w; %w", *stale, ended)
	case ended != nil:
		return ended
	case s.life.Err() != nil:
		return errClosed
	}
	return nil
}

func (s *Scope) isPostgres() bool { return s.config.Dialect == "postgres" }

// calls returns the statements that can guard a resource, the best one first. The second is for
// a database that 0.1.0 has set up, and for a MySQL user who may call only that procedure.
func (s *Scope) calls() []string {
	if !s.isPostgres() {
		return []string{"CALL fencepost_guard_concurrent(?, ?, ?)", "CALL fencepost_guard(?, ?, ?)"}
	}
	// Without an idle limit, the guard would set the takeover timeout as one. It still does so
	// where a successor couldn't end the session, as with the SQL of 0.1.0.
	const mayIdle = "CASE pg_catalog.current_setting('idle_in_transaction_session_timeout') WHEN '0' " +
		"THEN pg_catalog.set_config('idle_in_transaction_session_timeout', '24h', true) END"
	// This is the body of fencepost_guard_concurrent. In a prepared statement, it saves a call of PL/pgSQL.
	const concurrent = "CASE WHEN NOT fencepost.reenter($1, $2, $3, current_user, pg_catalog.current_schemas(false)) " +
		"THEN fencepost.guard($1, $2, $3, true) END"
	// Behind a pooler, each transaction may have another backend.
	const backend = "SELECT pg_catalog.pg_backend_pid(), "
	return []string{backend + mayIdle + ", " + concurrent, backend + "fencepost_guard($1, $2, $3)"}
}

// isMissingCall reports whether the guard's statement has failed because the database lacks it.
// MariaDB and MySQL answer the same way if the user may not call it.
func (s *Scope) isMissingCall(err error) bool {
	state := SQLState(err)
	if s.isPostgres() {
		return state == "42883" || state == "3F000" // no such function; no such schema
	}
	return state == "42000"
}

// fence guards the resources in a transaction of its own.
func (s *Scope) fence(ctx context.Context) error {
	tx, err := s.begin(ctx, s.config.Begin, Tx{fenceQueried: true})
	if err != nil {
		return err
	}
	return tx.Commit(ctx)
}

// Begin begins a transaction with the guard as its first statement.
// The caller sets readOnly if begin starts a read-only transaction, in which the guard can't run.
func (s *Scope) Begin(ctx context.Context, begin BeginFunc, readOnly bool) (*Tx, error) {
	return s.begin(ctx, begin, Tx{fenceQueried: !readOnly})
}

// BeginAutoCommit begins the transaction of one statement in auto-commit mode, which ends with Finish.
func (s *Scope) BeginAutoCommit(ctx context.Context, begin BeginFunc, queries ...string) (*Tx, error) {
	s.noteQueries(queries)
	return s.begin(ctx, begin, Tx{fenceQueried: true, autoCommit: true})
}

func (s *Scope) begin(ctx context.Context, begin BeginFunc, template Tx) (*Tx, error) {
	for attempt := 1; ; attempt++ {
		if err := s.Admit(); err != nil {
			return nil, err
		}
		driverTx, err := begin(ctx)
		if err != nil {
			return nil, s.errOr(err)
		}
		tx := template
		tx.scope = s
		tx.driver = driverTx
		tx.Protect(ctx, func() { err = s.enter(ctx, &tx) })
		if err == nil {
			tx.lastUsed = time.Now()
			return &tx, nil
		}
		err = tx.abort(ctx, err)
		if !isTransient(SQLState(err)) || attempt == beginAttempts {
			return nil, err
		}
	}
}

// isTransient reports whether the guard's call may succeed in a new transaction.
func isTransient(state string) bool {
	const unknownStatement = "26000" // after DEALLOCATE ALL; pgx then prepares the call again
	return state == serializationFailure || state == unknownStatement
}

// enter sends a transaction's first statements.
func (s *Scope) enter(ctx context.Context, tx *Tx) error {
	if !tx.fenceQueried {
		return s.setReadOnly(ctx, tx.driver)
	}
	tx.replaced = warnings | rowCount | foundRows
	driver, ok := tx.driver.(numberer)
	if !ok || !tx.autoCommit || !s.isPostgres() {
		return s.guard(ctx, tx.driver.Exec)
	}
	// If the result turns out to be a stream, it is too late to ask for its backend.
	return s.guard(ctx, func(ctx context.Context, query string, args ...any) (err error) {
		tx.backend, err = driver.Number(ctx, query, args...)
		return err
	})
}

// setReadOnly makes sure that PostgreSQL enforces the option, whatever the driver has sent. It takes no snapshot.
func (s *Scope) setReadOnly(ctx context.Context, tx DriverTx) error {
	if !s.isPostgres() {
		return nil
	}
	return tx.Exec(ctx, "SET TRANSACTION READ ONLY")
}

func (s *Scope) guard(ctx context.Context, exec func(context.Context, string, ...any) error) error {
	if outer := s.config.Outer; outer != nil {
		if err := outer.guard(ctx, exec); err != nil {
			return err
		}
	}
	for _, resource := range s.config.Resources {
		query, args := s.statement(resource)
		err := exec(ctx, query, args...)
		switch {
		case err == nil:
		case isRefusal(SQLState(err)):
			s.sessions.discard() // no clean-up can pass the guard
			return s.refused(resource, err)
		case s.isMissingCall(err):
			s.sessions.discard()
			return s.notInstalled(err)
		default:
			return s.guardFailed(resource, err)
		}
	}
	return nil
}

// statement returns the call that guards a resource. For a statement with parameters, MySQL's driver needs
// a second round trip. So plain names are literals there.
func (s *Scope) statement(resource string) (query string, args []any) {
	lease := s.config.Lease
	if s.isPostgres() || !isPlainName(resource) || !isPlainName(lease.Name()) {
		return s.call, []any{resource, lease.Name(), int64(lease.Token())}
	}
	literals := fmt.Sprintf("'%s', '%s', %d", resource, lease.Name(), int64(lease.Token()))
	return strings.Replace(s.call, "?, ?, ?", literals, 1), nil
}

// isPlainName reports whether a name needs no escaping, and means the same in every character set and sql_mode.
func isPlainName(name string) bool {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-.:/"
	return name != "" && strings.Trim(name, plain) == ""
}

func (s *Scope) notInstalled(cause error) error {
	dialect := s.config.Dialect
	advice := fmt.Sprintf("run `fencepost guard sql --dialect %s | %[1]s DATABASE`, and grant this user EXECUTE on fencepost_guard_concurrent", dialect)
	if s.isPostgres() {
		advice = "run `fencepost guard sql --dialect postgres | psql DATABASE`"
	}
	return fmt.Errorf("%w: the guard is not installed in this database: %s (%w)", ErrSetup, advice, cause)
}

// refused turns the database's refusal into the public error. A stale token ends the lease.
func (s *Scope) refused(resource string, cause error) error {
	switch SQLState(cause) {
	case StaleToken:
		refusal := s.config.Refused(resource, cause)
		s.stale.CompareAndSwap(nil, &refusal)
		s.config.Lease.ReportStale()
		return s.errOr(refusal)
	case WrongLease:
		return fmt.Errorf("%w: %w", ErrSetup, s.config.Refused(resource, cause))
	}
	return fmt.Errorf("%w: add the table to the handle's resources: %w", ErrSetup, cause)
}

// refusedStatement is refused for a statement of the job. That may have called the guard with another lease's
// token, whose refusal says nothing about this lease.
func (s *Scope) refusedStatement(cause error) error {
	ownToken := fmt.Sprintf("stale_token: token %d ", s.config.Lease.Token())
	switch {
	case SQLState(cause) != StaleToken || strings.Contains(cause.Error(), ownToken):
		return s.refused(strings.Join(s.config.Resources, ", "), cause)
	case s.config.Outer != nil:
		return s.config.Outer.refusedStatement(cause)
	}
	return cause
}

// errOr returns why the scope has ended, or else err.
func (s *Scope) errOr(err error) error {
	if ended := s.Admit(); ended != nil {
		return ended
	}
	return err
}

// explainEndedSession returns the refusal of the token if a successor has ended the session, and otherwise cause.
func (s *Scope) explainEndedSession(ctx context.Context, cause error) error {
	if ctx.Err() != nil || s.Err() != nil {
		return cause
	}
	ctx, cancel := context.WithTimeout(ctx, CleanupTimeout)
	defer cancel()
	tx, err := s.config.Begin(ctx)
	if err != nil {
		return cause
	}
	defer tx.Rollback(ctx)
	if err := s.guard(ctx, tx.Exec); err != nil {
		return s.errOr(cause)
	}
	return cause
}
