// Package pgfence prepares a PostgreSQL database for a job whose connections carry the fencing
// token. The tables' side is in guard/schema/postgres-fence.sql, and the login's in the folder login.
package pgfence

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// evictionTime is what a takeover may need after its timeout, to end the former holder's sessions.
const evictionTime = 10 * time.Second

// minTakeoverWait is the time that a former holder's transaction still gets after the takeover timeout has passed.
const minTakeoverWait = 250 * time.Millisecond

// A Fence is the login and the resources that a lease guards in one database.
type Fence struct {
	hosts      []*pgconn.Config
	lease      string
	login      bool // whether the login is fenced
	resources  []resource
	tableIDs   map[string]string // by name, as Raise found them
	databaseID string            // its OID, as Raise found it
	token      uint64            // that Raise has stored for the login
	timeout    time.Duration     // of each step, beyond the wait for a former holder
}

// New checks the arguments, and connects to nothing. The PG variables fill in what url leaves out.
func New(url, lease string, login bool, resources []string, timeout time.Duration) (*Fence, error) {
	hosts, err := parseHosts(url)
	if err != nil {
		return nil, err
	}
	f := &Fence{hosts: hosts, lease: lease, login: login, timeout: timeout}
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
		if _, err := queryRow(ctx, conn, f.timeout, durableQuery, strconv.FormatBool(f.login)); err != nil {
			return fmt.Errorf("turning synchronous_commit on: %w", err)
		}
		if f.login {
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

// durableQuery keeps a crash from bringing the former holder's token back. A login's token ($1) must also
// reach the synchronous standbys. For tables, a job that has chosen not to wait for them still doesn't.
const durableQuery = `
	SELECT set_config('synchronous_commit', CASE WHEN $1 THEN 'on' ELSE 'local' END, false)
	WHERE current_setting('synchronous_commit') IN ('off', 'local')`

// raiseTables makes the token the watermark of all resources. It waits for the
// transactions of former holders, and ends them after the takeover timeout.
func (f *Fence) raiseTables(ctx context.Context, conn *pgconn.PgConn, token uint64) error {
	takeover, err := f.takeoverTimeout(ctx, conn)
	if err != nil {
		return fmt.Errorf("reading the takeover timeout: %w", err)
	}
	// Each resource gets its own transaction. A single transaction could deadlock with a former holder that locks the
	// resources in another order.
	takeoverDeadline := time.Now().Add(takeover)
	queryTimeout := takeover + evictionTime + f.timeout
	for _, r := range f.resources {
		guard := func(lockTimeout time.Duration) error {
			_, err := queryRow(ctx, conn, queryTimeout, "SELECT fencepost.guard($1, $2, $3, true) FROM set_config('lock_timeout', $4, true)",
				r.name, f.lease, strconv.FormatUint(token, 10), strconv.FormatInt(lockTimeout.Milliseconds(), 10))
			return err
		}
		// The SQL guard waits for a former holder for half of lock_timeout, and uses the second half to terminate its
		// session. So pass twice the time that is left of the takeover timeout, which all resources share.
		err := guard(2 * max(time.Until(takeoverDeadline), minTakeoverWait))
		if sqlState(err) == lockNotAvailable {
			err = guard(0) // the other half was too short
		}
		if err != nil {
			return fmt.Errorf("shutting former holders out of %s: %w%s", r.name, err, advice(err))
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

// advice returns a sentence that says what to do about an error of the guard, or "".
func advice(err error) string {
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
