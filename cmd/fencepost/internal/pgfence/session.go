package pgfence

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// This file opens lock's own database sessions, and explains failures to connect.

// These limit the retries of inSession. Another lock that takes over the login terminates all its sessions, including
// ours. It does so only once, so a few attempts are enough.
const (
	maxAttempts = 10
	retryAfter  = 50 * time.Millisecond
)

// hostKey is the map key under which a connection's CustomData holds the *pgconn.Config of its host.
const hostKey = "host"

// inSession runs work in a new database session. It retries if the server terminates that session. It also retries at
// a connection limit, because another lock's session, or one that was just closed, counts towards the limit for a
// moment.
func (f *Fence) inSession(ctx context.Context, work func(context.Context, *pgconn.PgConn) error) error {
	for attempt := 1; ; attempt++ {
		conn, err := f.connect(ctx)
		if err == nil {
			err = work(ctx, conn)
			conn.Close(ctx)
		}
		transient := wasTerminated(err) || sqlState(err) == tooManyConnections
		if !transient || attempt == maxAttempts {
			return err
		}
		select {
		case <-time.After(retryAfter):
		case <-ctx.Done():
			return err
		}
	}
}

// wasTerminated reports whether the server has terminated the session. A closed connection counts too, because the
// server's last error message can get lost.
func wasTerminated(err error) bool {
	if state := sqlState(err); state != "" {
		return state == adminShutdown
	}
	closed := []error{io.EOF, io.ErrUnexpectedEOF, syscall.ECONNRESET, syscall.EPIPE, pgconn.ErrConnClosed}
	return slices.ContainsFunc(closed, func(target error) bool { return errors.Is(err, target) })
}

// connect opens a session on the first host that accepts it. Like the job's sessions, it carries the lease's name.
// Unlike them, it has no token.
func (f *Fence) connect(ctx context.Context) (*pgconn.PgConn, error) {
	var failures []error
	for _, host := range f.hosts {
		conn, err := f.connectTo(ctx, host)
		if err == nil {
			conn.CustomData()[hostKey] = host
			return conn, nil
		}
		failures = append(failures, connectError{host, err})
		// After one of these refusals, try no further host. The driver does the same with its own list of hosts.
		if slices.Contains([]string{invalidPassword, unknownDatabase, insufficientPrivilege}, sqlState(err)) {
			break
		}
	}
	// Return a terminated session's error alone, so that inSession recognizes it and retries.
	if i := slices.IndexFunc(failures, wasTerminated); i >= 0 {
		return nil, failures[i]
	}
	return nil, errors.Join(failures...)
}

// connectTo opens a session on one host, with the settings that lock's statements need.
func (f *Fence) connectTo(ctx context.Context, host *pgconn.Config) (*pgconn.PgConn, error) {
	config := host.Copy()
	options := withSetting(config.RuntimeParams["options"], "fencepost.lease", f.lease)
	// At a stricter isolation level, a takeover would fail whenever the former holder commits during it.
	options = withSetting(options, "default_transaction_isolation", "read committed")
	options = withSetting(options, "default_transaction_read_only", "off")
	if f.fencesLogin {
		// The URL may set these two as connection parameters, which would override the options above. At a stricter
		// isolation level, the SQL function that terminates former holders' sessions (evict) would see an old token.
		delete(config.RuntimeParams, "default_transaction_isolation")
		delete(config.RuntimeParams, "default_transaction_read_only")
		// This asks the login trigger to admit us without a token.
		options = withSetting(options, "fencepost.lock", "connecting")
		// Turn off any timeouts that are set for the job's login. lock has its own.
		options = withSetting(options, "statement_timeout", "0")
		options = withSetting(options, "lock_timeout", "0")
		config.ValidateConnect = pgconn.ValidateConnectTargetSessionAttrsPrimary // refuse a standby
	}
	config.RuntimeParams["options"] = options
	ctx, cancel := context.WithTimeout(ctx, f.timeout)
	defer cancel()
	return pgconn.ConnectConfig(ctx, config)
}

// A connectError is a failure to connect to one host. Its message says what to do about it.
type connectError struct {
	host *pgconn.Config
	err  error
}

func (e connectError) Unwrap() error { return e.err }

func (e connectError) Error() string {
	cause := strings.Join(strings.Fields(e.err.Error()), " ") // join the driver's lines, one for each attempt
	refusal, refused := errors.AsType[*pgconn.PgError](e.err)
	if refused {
		cause = fmt.Sprintf("connecting to %s:%d as %s: %v", e.host.Host, e.host.Port, e.host.User, refusal)
	}
	switch state := sqlState(e.err); {
	case errors.Is(e.err, pgconn.ErrStandbyConnection):
		return fmt.Sprintf("%s:%d is a standby. Run lock with the primary among the hosts of PGHOST or FENCEPOST_FENCE_URL", e.host.Host, e.host.Port)
	case state == protocolViolation:
		return cause + ". " + poolerAdvice
	// The server doesn't know a parameter. Don't print the parameter's name, which may be a part of a password.
	case state == undefinedObject:
		return "the database does not know a parameter in --fence-url or PGOPTIONS: remove those that are only for your driver, such as schema"
	case state == invalidPassword:
		return cause + ". Put the password into PGPASSWORD or ~/.pgpass, and try it with: psql -c 'SELECT 1'"
	case state == tooManyConnections:
		login := `"` + strings.ReplaceAll(e.host.User, `"`, `""`) + `"`
		return cause + ". lock needs a free connection to take over, within max_connections and the CONNECTION LIMIT of the database and the login. " +
			"As an administrator, end a stalled holder's sessions with pg_terminate_backend, or raise the limit. For the login's, run: ALTER ROLE " + login + " CONNECTION LIMIT -1"
	case refused && refusal.Hint != "":
		return cause + ". " + refusal.Hint
	}
	return cause + ". Name the database in PGHOST, PGUSER and PGDATABASE, or in FENCEPOST_FENCE_URL, and try it with: psql -c 'SELECT 1'"
}

// psqlCommand returns a shell command that connects to the same server as conn.
func psqlCommand(conn *pgconn.PgConn, database string) string {
	host := conn.CustomData()[hostKey].(*pgconn.Config)
	return fmt.Sprintf("psql -h %s -p %d -d %s", shellWord(host.Host), host.Port, shellWord(database))
}
