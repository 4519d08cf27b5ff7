// Package fencing calls the SQL guard in every transaction of a lease's holder, whatever the driver. The adapters for
// database/sql (package guard) and for pgx (in the module integrations) share it. A program may combine an older
// integrations with this package, so its exported names stay as they are.
//
// The package uses these words:
//
//	job        the user's code that runs SQL while it holds the lease
//	the fence  this package and the adapter, with the SQL that they add to the job's
//	scope      the time for which a connection pool is bound to a lease (Scope)
//	text       a string of SQL from the job, which may hold several statements
//	backend    the PostgreSQL process that serves a connection
//	stream     a result that is too large to be read ahead (buffer.go); unrelated to the API's streams
//
// The guard works only inside a transaction, so a statement in auto-commit mode gets a transaction of its own.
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

// ErrSetup is wrapped by the errors that a retry can't cure, because the guard's set-up has to be changed.
var ErrSetup = errors.New("the guard's set-up is wrong")

var errClosed = errors.New("the fenced handle is closed")

const (
	// beginAttempts limits how often a transaction is begun, if its guard meets a transient error.
	beginAttempts = 6
	// CleanupTimeout limits each call that follows an error: a rollback, or finding out what has happened.
	CleanupTimeout = 30 * time.Second
	// Pause is how long a transaction may be idle before Commit first checks that its session is still alive. A new
	// holder waits longer than this before it terminates a session, so a transaction that commits sooner needs no
	// check.
	Pause = 10 * time.Millisecond
)

// A Lease is the lease that a scope is bound to. It has the methods of guard.Lease, which documents them.
type Lease interface {
	Name() string
	Token() uint64
	Slots() uint64
	Context() context.Context
	ReportStale()
}

// A DriverTx is an open transaction of a driver. Commit and Rollback must return even a broken connection to its pool,
// so that a pool of one connection can open a new one.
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
	Outer     *Scope   // the enclosing scope on the same pool, or nil; its guard also runs, and closing it closes this scope
	// Begin begins a transaction for the scope's own statements. In PostgreSQL, it must use READ COMMITTED.
	Begin BeginFunc
	// Refused turns the driver's error for a stale token or a wrong lease into the public type.
	Refused func(resource string, cause error) error
	// Discard keeps the pool from reusing the connections that the job has used so far. It is called when the job can
	// no longer undo its session settings and locks. A nested scope calls the Discard of the outermost scope.
	Discard func()
}

// A Scope is the time for which a pool is bound to a lease. It is safe for concurrent use.
type Scope struct {
	config      Config
	guardCall   string
	life        context.Context // is cancelled when the scope is closed or the lease ends
	end         context.CancelFunc
	staleErr    atomic.Pointer[error] // the first refusal of the token
	discardOnce sync.Once

	// Nested scopes share these.
	sessions *sessions // decides when to call Config.Discard
	streams  *streams  // the job's open streams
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
		// End this scope with the outer one, and stop watching the outer one once this scope has ended.
		detach := context.AfterFunc(config.Outer.life, s.end)
		context.AfterFunc(s.life, func() { detach() })
	}
	var err error
	// Use the first form of the guard's call that this database has.
	for _, call := range s.guardCalls() {
		s.guardCall = call
		err = s.fence(ctx)
		if !s.isMissingCall(err) {
			break
		}
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	// Share the sessions only now, so that a failed Open doesn't discard the outer job's connections.
	if config.Outer != nil {
		s.sessions = config.Outer.sessions
	}
	context.AfterFunc(s.life, s.Close)
	return s, nil
}

// Close ends the scope. Its transactions can no longer commit. If the lease was lost or a statement was refused, Close
// discards the connections whose sessions the job may have changed.
func (s *Scope) Close() {
	s.end()
	s.discardOnce.Do(s.discardIfLostOrRefused)
}

// Context returns a context that ends with the scope or the lease.
func (s *Scope) Context() context.Context { return s.life }

// Err returns why the scope may run no more statements, or nil. Asking the lease's context for its error also checks
// the lease's deadline.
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
	staleErr := s.staleErr.Load()
	switch {
	case staleErr != nil && ended != nil:
		return fmt.Errorf("%w; %w", *staleErr, ended)
	case ended != nil:
		return ended
	case s.life.Err() != nil:
		return errClosed
	}
	return nil
}

func (s *Scope) isPostgres() bool { return s.config.Dialect == "postgres" }

// guardCalls returns the statements that can guard a resource, the preferred one first. The second is for a database
// that was set up by version 0.1.0, and for a MySQL user who may call only that procedure.
func (s *Scope) guardCalls() []string {
	if !s.isPostgres() {
		return []string{"CALL fencepost_guard_concurrent(?, ?, ?)", "CALL fencepost_guard(?, ?, ?)"}
	}
	// If the session has no idle timeout, the guard would set it to the takeover timeout (how long a new holder waits
	// for a former holder's transaction). mayIdle prevents that by setting 24 hours. The guard still lowers the idle
	// timeout where a new holder couldn't terminate the session, as with the SQL of 0.1.0.
	const mayIdle = "CASE pg_catalog.current_setting('idle_in_transaction_session_timeout') WHEN '0' " +
		"THEN pg_catalog.set_config('idle_in_transaction_session_timeout', '24h', true) END"
	// This is the body of the SQL function fencepost_guard_concurrent; inlining it saves a call of PL/pgSQL. reenter is
	// the fast path for a session that has made the same call before. The argument true lets transactions with the same
	// token run concurrently.
	const concurrent = "CASE WHEN NOT fencepost.reenter($1, $2, $3, current_user, pg_catalog.current_schemas(false)) " +
		"THEN fencepost.guard($1, $2, $3, true) END"
	// The call also returns the backend's process id, because behind a pooler each transaction may have another
	// backend.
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
	return state == "42000" // syntax error or access rule violation
}

// fence calls the guard in a transaction of its own, which raises the resources' watermarks to the lease's token.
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
	s.noteSessionChangesIn(queries)
	return s.begin(ctx, begin, Tx{fenceQueried: true, autoCommit: true})
}

// begin begins a transaction, and sends its first statements. It retries after transient errors. template has the
// initial fields of the new Tx: fenceQueried is true if the guard is to be called, and autoCommit is true if the
// transaction is for a single statement.
func (s *Scope) begin(ctx context.Context, begin BeginFunc, template Tx) (*Tx, error) {
	for attempt := 1; ; attempt++ {
		if err := s.RefuseIfEnded(); err != nil {
			return nil, err
		}
		driverTx, err := begin(ctx)
		if err != nil {
			return nil, s.endCauseOr(err)
		}
		tx := template
		tx.scope = s
		tx.driver = driverTx
		tx.Protect(ctx, func() { err = s.sendFirstStatements(ctx, &tx) }) // rolls back after a panic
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

// sendFirstStatements sends the guard's calls or, in a read-only transaction, setReadOnly.
func (s *Scope) sendFirstStatements(ctx context.Context, tx *Tx) error {
	if !tx.fenceQueried { // the transaction is read-only
		return s.setReadOnly(ctx, tx.driver)
	}
	// In MariaDB and MySQL, the guard's call overwrites the previous statement's warnings and row counts.
	tx.lostDiagnostics = warnings | rowCount | foundRows
	driver, ok := tx.driver.(numberQuerier)
	if !ok || !tx.autoCommit || !s.isPostgres() {
		return s.guard(ctx, tx.driver.Exec)
	}
	// Record the backend now. Once the result has turned out to be a stream, the connection is busy, and can't be
	// asked.
	return s.guard(ctx, func(ctx context.Context, query string, args ...any) (err error) {
		tx.backend, err = driver.Number(ctx, query, args...)
		return err
	})
}

// setReadOnly makes sure that PostgreSQL treats the transaction as read-only, whatever the driver has sent. The
// statement takes no snapshot.
func (s *Scope) setReadOnly(ctx context.Context, tx DriverTx) error {
	if !s.isPostgres() {
		return nil
	}
	return tx.Exec(ctx, "SET TRANSACTION READ ONLY")
}

// guard uses exec to call the SQL guard for each resource, beginning with those of the enclosing scopes.
func (s *Scope) guard(ctx context.Context, exec func(context.Context, string, ...any) error) error {
	if outer := s.config.Outer; outer != nil {
		if err := outer.guard(ctx, exec); err != nil {
			return err
		}
	}
	for _, resource := range s.config.Resources {
		query, args := s.guardCallFor(resource)
		err := exec(ctx, query, args...)
		switch {
		case err == nil:
		case isRefusal(SQLState(err)):
			s.sessions.discardIfChanged() // the guard would also refuse the job's clean-up of its sessions
			return s.handleRefusal(resource, err)
		case s.isMissingCall(err):
			s.sessions.discardIfChanged()
			return s.notInstalled(err)
		default:
			return s.explainGuardFailure(resource, err)
		}
	}
	return nil
}

// guardCallFor returns the call that guards a resource. In MariaDB and MySQL it uses literals if the names are safe for
// that, because the driver needs a second round trip for a statement with parameters.
func (s *Scope) guardCallFor(resource string) (query string, args []any) {
	lease := s.config.Lease
	if s.isPostgres() || !isPlainName(resource) || !isPlainName(lease.Name()) {
		return s.guardCall, []any{resource, lease.Name(), int64(lease.Token())}
	}
	literals := fmt.Sprintf("'%s', '%s', %d", resource, lease.Name(), int64(lease.Token()))
	return strings.Replace(s.guardCall, "?, ?, ?", literals, 1), nil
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

// handleRefusal turns the database's refusal into the public error. A stale token ends the lease.
func (s *Scope) handleRefusal(resource string, cause error) error {
	switch SQLState(cause) {
	case StaleToken:
		refusal := s.config.Refused(resource, cause)
		s.staleErr.CompareAndSwap(nil, &refusal)
		s.config.Lease.ReportStale()
		return s.endCauseOr(refusal)
	case WrongLease:
		return fmt.Errorf("%w: %w", ErrSetup, s.config.Refused(resource, cause))
	}
	// The remaining refusal is TokenRequired. Usually the job has tried to change a protected table that the scope
	// doesn't guard.
	return fmt.Errorf("%w: add the table to the handle's resources: %w", ErrSetup, cause)
}

// handleStatementRefusal is like handleRefusal, but for a refusal of one of the job's own statements. The job may have
// called the guard itself with another lease's token, and that refusal must not end this lease.
func (s *Scope) handleStatementRefusal(cause error) error {
	ownToken := fmt.Sprintf("stale_token: token %d ", s.config.Lease.Token())
	switch {
	// The refusal is this scope's if it is not about a stale token, or if it names this scope's token.
	case SQLState(cause) != StaleToken || strings.Contains(cause.Error(), ownToken):
		return s.handleRefusal(strings.Join(s.config.Resources, ", "), cause)
	case s.config.Outer != nil:
		return s.config.Outer.handleStatementRefusal(cause)
	}
	return cause
}

// endCauseOr returns why the scope has ended, or else err.
func (s *Scope) endCauseOr(err error) error {
	if ended := s.RefuseIfEnded(); ended != nil {
		return ended
	}
	return err
}

// explainEndedSession finds out whether a new holder has terminated the session, by calling the guard in a new
// transaction. It returns the refusal of the token if so, and otherwise cause.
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
		return s.endCauseOr(cause)
	}
	return cause
}
