// Package pgfence prepares a PostgreSQL database for a job under 'fencepost lock'. The job's connections carry the
// lease's name and fencing token in the environment variable PGOPTIONS. The database checks them in one or both of
// these ways:
//   - With --fence, the triggers of protected tables check the token of each write. Their SQL is in
//     guard/schema/postgres-fence.sql.
//   - With --fence-login, a login trigger checks the token of each new connection. Its SQL is in the directory login.
//
// lock calls Check before it acquires the lease, Raise before it starts the job, and Recheck after the job. To raise
// a fence is to store the new token in the database, which shuts former holders out. A takeover is that step as a
// whole, including the termination of former holders' sessions. A set-up is the SQL that an administrator runs once
// to install the triggers. "The driver" is pgx, which lock uses. libpq is PostgreSQL's C library, which most jobs
// use.
package pgfence

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// The takeover timeout is how long a takeover waits for a former holder's open transaction. evictionTimeout is the
// extra time that it then gets to terminate that holder's sessions.
const evictionTimeout = 10 * time.Second

// minTakeoverWait is the time that a former holder's transaction still gets after the takeover timeout has passed.
const minTakeoverWait = 250 * time.Millisecond

// A Fence describes what a lease protects in one database: the job's login, some resources, or both.
type Fence struct {
	hosts       []*pgconn.Config // the servers to try, in order
	lease       string
	fencesLogin bool
	resources   []resource        // the arguments of --fence: tables, or parts of tables
	tableIDs    map[string]string // the OID of each table by name, as Raise found it
	databaseID  string            // the database's OID, as Raise found it; Recheck compares the OIDs
	token       uint64            // the token that Raise has stored for the login
	timeout     time.Duration     // the timeout of each step, in addition to the wait for a former holder
}

// New validates the arguments, and returns a Fence without connecting. Environment variables such as PGHOST fill in
// what url leaves out.
func New(url, lease string, fencesLogin bool, resources []string, timeout time.Duration) (*Fence, error) {
	hosts, err := parseHosts(url)
	if err != nil {
		return nil, err
	}
	f := &Fence{hosts: hosts, lease: lease, fencesLogin: fencesLogin, timeout: timeout}
	for _, name := range resources {
		r, err := parseResource(name)
		if err != nil {
			return nil, err
		}
		f.resources = append(f.resources, r)
	}
	return f, nil
}

// Check fails unless the database would refuse the job's late writes. It changes nothing.
func (f *Fence) Check(ctx context.Context) error { return f.inSession(ctx, f.check) }

// Raise repeats Check, stores the token durably, and shuts former holders out.
func (f *Fence) Raise(ctx context.Context, token uint64) error {
	return f.inSession(ctx, func(ctx context.Context, conn *pgconn.PgConn) error {
		if err := f.check(ctx, conn); err != nil {
			return err
		}
		if _, err := queryRow(ctx, conn, f.timeout, durableCommitQuery, strconv.FormatBool(f.fencesLogin)); err != nil {
			return fmt.Errorf("turning synchronous_commit on: %w", err)
		}
		if f.fencesLogin {
			if err := f.raiseLogin(ctx, conn, token); err != nil || len(f.resources) == 0 {
				return err
			}
		}
		if err := f.rememberTables(ctx, conn); err != nil {
			return err
		}
		return f.raiseTables(ctx, conn, token)
	})
}

// durableCommitQuery raises synchronous_commit for this session, so that a crash of the database can't bring the former
// holder's token back. It changes only the settings 'off' and 'local', which don't wait for standbys.
//
// $1 is true if the login is fenced. The setting then becomes 'on', because the login's token must also reach the
// synchronous standbys. Otherwise it becomes 'local': a local flush is enough for tables, since the job's own commits
// don't wait for standbys either.
const durableCommitQuery = `
	SELECT set_config('synchronous_commit', CASE WHEN $1 THEN 'on' ELSE 'local' END, false)
	WHERE current_setting('synchronous_commit') IN ('off', 'local')`

// raiseTables makes the token the watermark of all resources. It waits for the open transactions of former holders,
// and terminates their sessions after the takeover timeout.
func (f *Fence) raiseTables(ctx context.Context, conn *pgconn.PgConn, token uint64) error {
	takeover, err := f.takeoverTimeout(ctx, conn)
	if err != nil {
		return fmt.Errorf("reading the takeover timeout: %w", err)
	}
	// Each resource gets its own transaction. A single transaction could deadlock with a former holder that locks the
	// resources in another order.
	takeoverDeadline := time.Now().Add(takeover)
	queryTimeout := takeover + evictionTimeout + f.timeout
	for _, r := range f.resources {
		// The SQL guard raises the resource's watermark. The first "true" selects the mode in which one holder's
		// transactions may run concurrently. The second limits lock_timeout to this transaction.
		callGuard := func(lockTimeout time.Duration) error {
			_, err := queryRow(ctx, conn, queryTimeout, "SELECT fencepost.guard($1, $2, $3, true) FROM set_config('lock_timeout', $4, true)",
				r.name, f.lease, strconv.FormatUint(token, 10), strconv.FormatInt(lockTimeout.Milliseconds(), 10))
			return err
		}
		// The SQL guard waits for a former holder for half of lock_timeout, and uses the second half to terminate its
		// session. So pass twice the time that is left of the takeover timeout, which all resources share.
		err := callGuard(2 * max(time.Until(takeoverDeadline), minTakeoverWait))
		if sqlState(err) == lockNotAvailable {
			err = callGuard(0) // the second half was too short, so retry without a lock_timeout
		}
		if err != nil {
			return fmt.Errorf("shutting former holders out of %s: %w%s", r.name, err, adviceSuffix(err))
		}
	}
	return nil
}

func (f *Fence) takeoverTimeout(ctx context.Context, conn *pgconn.PgConn) (time.Duration, error) {
	row, err := queryRow(ctx, conn, f.timeout, "SELECT extract(epoch FROM fencepost.takeover_timeout()) AS seconds")
	if err != nil {
		return 0, err
	}
	return time.ParseDuration(row["seconds"] + "s")
}

// adviceSuffix returns a sentence to append to an error of the SQL guard, which says what to do. It returns "" if there
// is no advice.
func adviceSuffix(err error) string {
	refusal, ok := errors.AsType[*pgconn.PgError](err)
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return ". Look for what blocks it: psql -c 'TABLE pg_stat_activity' -c 'TABLE pg_prepared_xacts'"
	case sqlState(err) == wrongLease:
		return ". Correct the lease's name, or reset the watermark: see docs/guide/databases.md"
	case ok && refusal.Hint != "":
		return ". " + refusal.Hint
	}
	return ""
}
