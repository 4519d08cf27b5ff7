package pgfence

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// This file checks and raises the login fence (--fence-login): a login trigger that lets the job's login connect only
// with the lease's current token. lock's own session has no token. It connects with the setting
// fencepost.lock=connecting, which the trigger changes to "admitted". That change proves that the trigger runs.
//
// queryRow returns a query's first row as a map from column name to text, in which NULL is "" and true is "t". It
// returns nil if there is no row.

// loginQuery reads what checkLogin needs. It works on every version of PostgreSQL, and without our schema. In its
// result:
//   - admission is "admitted" if the trigger has run, "connecting" if not, and NULL if our setting has not arrived.
//   - lease is the lease that this login is tied to, or NULL if the login is not protected.
//   - enabled is the trigger's state: "A" if it is always enabled, "D" if it is disabled, and NULL if it is missing.
const loginQuery = `
	SELECT current_setting('server_version_num')::int >= 170000 AS supported, current_database() AS database,
		session_user AS login, quote_ident(session_user) AS quoted, (SELECT rolsuper FROM pg_roles WHERE rolname = session_user) AS superuser,
		current_setting('fencepost.lock', true) AS admission, current_setting('fencepost.login_lease', true) AS lease,
		current_setting('event_triggers', true) AS event_triggers,
		(SELECT evtenabled FROM pg_event_trigger WHERE evtname = 'fencepost_login') AS enabled`

// tokenQuery reads the token that is stored for this session's lease.
const tokenQuery = "SELECT token FROM fencepost_login.tokens WHERE lease = current_setting('fencepost.lease')"

// checkLogin fails unless the database refuses this login without the current token.
func (f *Fence) checkLogin(ctx context.Context, conn *pgconn.PgConn) error {
	session, err := queryRow(ctx, conn, f.timeout, loginQuery)
	if err != nil {
		return fmt.Errorf("checking the login: %w", err)
	}
	login := session["login"]
	setUp := fmt.Sprintf("As an administrator, run: fencepost guard sql --dialect postgres --protect-login %s | %s",
		shellWord(login+"="+f.lease), psqlCommand(conn, session["database"]))
	switch {
	case session["supported"] != "t":
		return errors.New("--fence-login needs PostgreSQL 17 or later. On this server, use --fence TABLE: see docs/guide/fence.md")
	case session["admission"] == "":
		return errors.New("PGOPTIONS does not reach the database. " + poolerAdvice)
	case session["superuser"] == "t":
		return fmt.Errorf("login %s is a superuser, which can't be fenced. Run the job with PGUSER set to a login of its own: see docs/guide/fence-login.md", login)
	case session["event_triggers"] != "on":
		return fmt.Errorf("event_triggers is off, so login %s connects without a token. Remove that where it is set, "+
			"for example with ALTER SYSTEM RESET event_triggers, or: ALTER ROLE %s RESET event_triggers", login, session["quoted"])
	// The login is tied to no lease. If the trigger is disabled, it can't report the lease, so the next case applies.
	case session["lease"] == "" && session["enabled"] != "D":
		return fmt.Errorf("login %s is not protected in database %s. Once it is, only this lease's jobs can use it: see docs/guide/fence-login.md. %s",
			login, session["database"], setUp)
	case session["enabled"] != "A" || session["admission"] != "admitted":
		return fmt.Errorf("the login trigger is missing, disabled or changed. %s", setUp)
	}
	token, err := queryRow(ctx, conn, f.timeout, tokenQuery)
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("reading the login's token: %w%s", err, adviceSuffix(err))
	case sqlState(err) == insufficientPrivilege:
		return fmt.Errorf("reading the login's token: %w. A restore may have left out the privileges. %s", err, setUp)
	case err != nil:
		return fmt.Errorf("reading the login's token: %w. If the table fencepost_login.tokens is damaged, drop it first. %s", err, setUp)
	case token == nil:
		return fmt.Errorf("the login's token was deleted. %s", setUp)
	}
	return nil
}

// raiseLogin commits the new token, which keeps former holders from connecting. Then it terminates the login's other
// sessions.
func (f *Fence) raiseLogin(ctx context.Context, conn *pgconn.PgConn, token uint64) error {
	if err := f.rememberLogin(ctx, conn, token); err != nil {
		return err
	}
	if err := execute(ctx, conn, f.timeout, fmt.Sprintf("SELECT fencepost_login.raise(%d::bigint)", token)); err != nil {
		return fmt.Errorf("storing the login's token: %w%s", err, adviceSuffix(err))
	}
	evict := fmt.Sprintf("SELECT fencepost_login.evict(%d::bigint, interval '%d ms')", token, f.timeout.Milliseconds())
	// The SQL function gives up if a session has not ended after f.timeout. Our own timeout is longer, by
	// evictionTimeout.
	if err := execute(ctx, conn, f.timeout+evictionTimeout, evict); err != nil {
		return fmt.Errorf("ending the sessions of former holders: %w%s", err, adviceSuffix(err))
	}
	return nil
}

// execute sends a statement as a single protocol message. The server then commits it without waiting for another
// message from us, so it holds no database lock if this process pauses.
func execute(ctx context.Context, conn *pgconn.PgConn, timeout time.Duration, statement string) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return conn.Exec(ctx, statement).Close()
}
