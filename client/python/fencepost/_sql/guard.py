"""Calls the SQL guard, and finds out which version of it the database has.

The guard has two forms. The "concurrent" call waits only for transactions with older tokens. The older, exclusive call
also waits for the job's own other transactions. A Link (link.py) wraps the database driver's connection."""

import dataclasses
from collections.abc import Sequence

from .._errors import GuardSetupError
from .link import Link
from .refusal import message, mysql_number, sqlstate

LONG_IDLE_LIMIT_MS = 86_400_000  # one day: how long a guarded transaction may idle if its session has no limit of its own
_MAX_ATTEMPTS = 20  # for raising a watermark, which is retried after a serialization failure or deadlock
_MAX_CALLS = 100  # the most guard calls in one PostgreSQL statement

# The WHERE condition of the guard's query on PostgreSQL. Its three cases:
# - In a read-only transaction, skip the guard. It would fail there, and the job can't write anyway.
# - If the session has its own limit for idling in a transaction, just call the guard.
# - Otherwise, first set a long limit. Without one, the guard would end a transaction that idles for the takeover
#   timeout. (The guard still shortens the limit if a new holder would not be allowed to terminate this session.)
_POSTGRES_CONDITION = f"""CASE WHEN pg_catalog.current_setting('transaction_read_only') = 'on' THEN false
 WHEN pg_catalog.current_setting('idle_in_transaction_session_timeout') <> '0' THEN true
 ELSE pg_catalog.set_config('idle_in_transaction_session_timeout', '{LONG_IDLE_LIMIT_MS}', true) IS NOT NULL END"""


@dataclasses.dataclass(frozen=True)
class _Version:
    """How to call one version of the guard."""

    call: str  # with placeholders for the resource, the lease's name and the token
    concurrent: bool
    condition: str = ""  # the query's WHERE condition, on PostgreSQL


# The newest version comes first. True marks the concurrent form. Even in that form, the first call with a new token is
# exclusive.
_POSTGRES_VERSIONS = (
    _Version("fencepost.guard({}, {}, {}, true)", True, _POSTGRES_CONDITION),
    _Version("fencepost_guard({}, {}, {})", False, "pg_catalog.current_setting('transaction_read_only') = 'off'"),
)
_MYSQL_VERSIONS = (
    _Version("fencepost_guard_concurrent({}, {}, {})", True),
    _Version("fencepost_guard({}, {}, {})", False),
)


class Guard:
    """The SQL statements that call the guard for some resources with one token."""

    def __init__(self, link: Link, version: _Version, resources: Sequence[str], lease: str, token: int) -> None:
        self.concurrent = version.concurrent
        size = 1 if link.mysql else _MAX_CALLS  # MySQL's CALL takes one resource at a time
        batches = [resources[start : start + size] for start in range(0, len(resources), size)]
        # One (SQL, parameters) pair for each batch, with three parameters for each resource.
        self._statements = [(_sql(link, version, len(batch)), [value for resource in batch for value in (resource, lease, token)]) for batch in batches]

    def call(self, link: Link) -> None:
        """Calls the guard in the link's current transaction."""
        for sql, parameters in self._statements:
            link.run(sql, parameters)

    def call_alone(self, link: Link) -> None:
        """Calls the guard in a transaction of its own, and commits. That raises the watermarks."""
        try:
            # On PostgreSQL without auto-commit, the driver sends BEGIN itself. READ WRITE overrides a read-only
            # default.
            if link.mysql or link.autocommits():
                link.run("START TRANSACTION READ WRITE")
            else:
                link.run("SET TRANSACTION READ WRITE")
            self.call(link)
            link.commit()
        except BaseException as error:
            link.roll_back_or_close(error)
            raise


def _sql(link: Link, version: _Version, count: int) -> str:
    """Returns the statement that calls the guard for `count` resources, with the driver's style of placeholders."""
    placeholder = {"qmark": "?", "numeric_dollar": "${}"}.get(link.paramstyle, "%s")  # ?, $1 or %s
    # Named-tuple rows need distinct column names.
    columns = [version.call if link.mysql else f"{version.call} AS guard{number}" for number in range(count)]
    calls = ", ".join(columns).format(*(placeholder.format(number + 1) for number in range(3 * count)))
    return f"CALL {calls}" if link.mysql else f"SELECT {calls} WHERE {version.condition}"


def fence_out_former_holders(link: Link, resources: Sequence[str], lease: str, token: int) -> Guard:
    """Raises the watermarks of the resources, and returns a Guard that calls the newest version that this database has.

    Raises GuardSetupError if the guard is not installed, or may not be called."""
    for version in _MYSQL_VERSIONS if link.mysql else _POSTGRES_VERSIONS:
        try:
            for resource in resources:
                _call_with_retries(link, Guard(link, version, [resource], lease, token))
        except Exception as error:
            # 42501 (PostgreSQL) and 1370 (MySQL) mean "permission denied". MySQL also reports a missing procedure that
            # way, so 1370 is final only for the last, exclusive version.
            if sqlstate(error) == "42501" or mysql_number(error) == 1370 and not version.concurrent:
                raise GuardSetupError(_denied(link, error)) from error
            # 42883, 3F000 and 1305 mean that the function, its schema or the procedure doesn't exist. Try the next
            # version.
            if sqlstate(error) not in ("42883", "3F000") and mysql_number(error) not in (1305, 1370):
                raise
            missing = error
        else:
            return Guard(link, version, resources, lease, token)
    raise GuardSetupError(f"the SQL guard is not installed in this database. Install it with: {_install_command(link)}") from missing


def _call_with_retries(link: Link, guard: Guard) -> None:
    for attempts_left in reversed(range(_MAX_ATTEMPTS)):
        try:
            guard.call_alone(link)
            return
        except Exception as error:
            # These codes mean a serialization failure or a deadlock.
            retryable = sqlstate(error) in ("40001", "40P01") or mysql_number(error) == 1213
            if not retryable or attempts_left == 0:
                raise


def _denied(link: Link, error: Exception) -> str:
    """Returns the error message for a user who may not call the guard."""
    if not link.mysql:
        return f"this role may not call the SQL guard: {message(error)}"
    # MySQL gives the same error for a missing procedure, unless the user may execute every procedure.
    return (
        f"the SQL guard is not installed, or this user may not call it: {message(error)}. Install it with: {_install_command(link)}. "
        "Then grant EXECUTE on the procedures fencepost_guard and fencepost_guard_concurrent"
    )


def _install_command(link: Link) -> str:
    if not link.mysql:
        return "fencepost guard sql --dialect postgres | psql DATABASE"
    dialect = link.dialect()
    return f"fencepost guard sql --dialect {dialect} | {dialect} DATABASE"
