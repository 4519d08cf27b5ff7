package pgfence

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// loginQuery works on every server, and without our schema.
const loginQuery = `
	SELECT current_setting('server_version_num')::int >= 170000 AS supported, current_database() AS database,
		session_user AS login, quote_ident(session_user) AS quoted, (SELECT rolsuper FROM pg_roles WHERE rolname = session_user) AS superuser,
		current_setting('fencepost.lock', true) AS admission, current_setting('fencepost.login_lease', true) AS lease,
		current_setting('event_triggers', true) AS event_triggers,
		(SELECT evtenabled FROM pg_event_trigger WHERE evtname = 'fencepost_login') AS enabled`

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
	case session["lease"] == "" && session["enabled"] != "D": // a disabled trigger can't tell us the lease
		return fmt.Errorf("login %s is not protected in database %s. Once it is, only this lease's jobs can use it: see docs/guide/fence-login.md. %s",
			login, session["database"], setUp)
	case session["enabled"] != "A" || session["admission"] != "admitted":
		return fmt.Errorf("the login trigger is missing, disabled or changed. %s", setUp)
	}
	token, err := queryRow(ctx, conn, f.timeout, tokenQuery)
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("reading the login's token: %w%s", err, advice(err))
	case sqlState(err) == insufficientPrivilege:
		return fmt.Errorf("reading the login's token: %w. A restore may have left out the privileges. %s", err, setUp)
	case err != nil:
		return fmt.Errorf("reading the login's token: %w. If the table fencepost_login.tokens is damaged, drop it first. %s", err, setUp)
	case token == nil:
		return fmt.Errorf("the login's token was deleted. %s", setUp)
	}
	return nil
}

// raiseLogin commits the token, and then ends the login's other sessions.
func (f *Fence) raiseLogin(ctx context.Context, conn *pgconn.PgConn, token uint64) error {
	if err := f.rememberLogin(ctx, conn, token); err != nil {
		return err
	}
	if err := execute(ctx, conn, f.timeout, fmt.Sprintf("SELECT fencepost_login.raise(%d::bigint)", token)); err != nil {
		return fmt.Errorf("storing the login's token: %w%s", err, advice(err))
	}
	evict := fmt.Sprintf("SELECT fencepost_login.evict(%d::bigint, interval '%d ms')", token, f.timeout.Milliseconds())
	if err := execute(ctx, conn, f.timeout+evictionTime, evict); err != nil {
		return fmt.Errorf("ending the sessions of former holders: %w%s", err, advice(err))
	}
	return nil
}

// execute sends a statement as one message. The server commits it unasked, so it keeps no lock if we pause.
func execute(ctx context.Context, conn *pgconn.PgConn, timeout time.Duration, statement string) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return conn.Exec(ctx, statement).Close()
}
