"""Finds out why a job's database session was terminated, by asking on a new connection.

The SQL guard can cause that in two ways. A newer holder terminates the sessions of a former one, whose token is then
stale. And on PostgreSQL, the guard limits how long a transaction may be idle.

A Scope stands for one `fenced` block, and has its lease (grant), its guard and its database. connect_apart opens a
connection outside the pool, and run_unfenced calls a function with the fence switched off."""

import functools

from .._errors import StaleToken, log
from . import scope as _scope
from .guard import LONG_IDLE_LIMIT_MS
from .refusal import sqlstate
from .scope import Scope

# The queries for the session's idle limit in milliseconds, and for the role that owns the guard.
_IDLE_LIMIT_MS = "SELECT setting FROM pg_catalog.pg_settings WHERE name = 'idle_in_transaction_session_timeout'"
_OWNER = "SELECT coalesce(min(proowner::regrole::text), 'its_owner') FROM pg_catalog.pg_proc WHERE proname = 'fencepost_guard'"
_TERMINATED = "57P01"  # the SQLSTATE admin_shutdown, as after pg_terminate_backend


def find_stale(scopes: tuple[Scope, ...]) -> StaleToken | None:
    """Calls the guard for each scope. Returns the StaleToken if a newer holder has taken over, and None otherwise."""
    for scope in scopes:
        try:
            _scope.run_unfenced(functools.partial(_call_guard, scope))
        except Exception as error:  # noqa: BLE001 - the job gets the first error instead
            refused = scope.refused(error)  # the guard's refusal behind the error, or None
            if isinstance(refused, StaleToken):
                return refused
            log.info("checking the token of lease %s after a database error failed: %s", scope.grant.name, error)
    return None


def _call_guard(scope: Scope) -> None:
    with scope.database.connect_apart() as link:
        scope.guard.call_alone(link)  # in a transaction of its own


def find_idle_limit(scope: Scope, error: BaseException, age_seconds: float) -> str:
    """Returns an explanation if the guard's idle limit may have ended a PostgreSQL transaction of this age, and ""
    otherwise.

    The error alone doesn't show that, because drivers often miss the server's last message."""
    if sqlstate(error) == _TERMINATED:  # somebody has terminated the session, so the idle limit was not the cause
        return ""
    try:
        return _scope.run_unfenced(functools.partial(_describe_idle_limit, scope, age_seconds))
    except Exception as failure:  # noqa: BLE001 - the job gets the first error instead
        log.info("reading the guard's idle limit after a database error failed: %s", failure)
        return ""


def _describe_idle_limit(scope: Scope, age_seconds: float) -> str:
    """Reads the idle limit before and after a call of the guard, to see whether the guard shortens it."""
    with scope.database.connect_apart() as link:
        own_limit = int(link.value(_IDLE_LIMIT_MS))
        owner = link.value(_OWNER)
        if link.autocommits():
            link.run("BEGIN")
        scope.guard.call(link)
        limit = int(link.value(_IDLE_LIMIT_MS))
        link.roll_back()
    # The guard is not the cause if it has left the limit alone, or if the limit is the one-day limit that the adapter
    # sets. Nor is it if the transaction was younger than the limit.
    if limit in (own_limit, LONG_IDLE_LIMIT_MS) or age_seconds < limit / 1000:
        return ""
    return (
        f"fencepost's SQL guard ends a session that idles in a transaction for {limit / 1000:g} s, unless the guard's owner may end it at a takeover. "
        f"Commit before slow work, also after a SELECT. Or run 'GRANT pg_signal_backend TO {owner}', and connect as a role that is no superuser"
    )
