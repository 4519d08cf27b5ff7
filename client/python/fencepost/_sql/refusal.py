"""Recognizes the SQL guard's refusals in the exceptions of database drivers and ORMs.

An ORM wraps the driver's exception, so these functions look through the whole chain of causes."""

import sys

from .._errors import GuardSetupError, StaleToken

_MAX_CAUSES = 100  # the most exceptions that `causes` follows
_MYSQL_SIGNAL = 1644  # MySQL's error number for SIGNAL, with which the guard refuses
_MYSQL_NO_SUCH_SAVEPOINT = 1305
# The names of the base classes of the drivers' errors.
_DRIVER_ERRORS = "DatabaseError", "InterfaceError", "MySQLError", "PostgresError"
# The guard's error messages begin with one of these codes. Each maps to the SQLSTATE of that refusal: the token is
# stale, the resource belongs to another lease, or a protected table was written without a token.
_SQLSTATES = {"stale_token": "LF001", "wrong_lease": "LF002", "token_required": "LF003"}


def refusal(error: BaseException) -> StaleToken | GuardSetupError | None:
    """Returns the SQL guard's refusal that is behind an error of any driver or ORM, or None if there is none.

        except Exception as error:
            if refused := refusal(error):
                raise refused from error
            raise

    It only looks at the error, and ends no lease."""
    chain = causes(error)
    for cause in chain:
        # The chain may already contain one of our errors. It is a refusal only if it has a sqlstate.
        if isinstance(cause, (StaleToken, GuardSetupError)) and cause.sqlstate:
            return cause
    state = sqlstate(error) or _sqlstate_from_message(chain[-1])
    if state == "LF001":
        return StaleToken(message(error))
    if state in ("LF002", "LF003"):
        return GuardSetupError(message(error), state)
    return None


def causes(error: BaseException) -> list[BaseException]:
    """Returns the error, followed by the errors that it wraps. The driver's own error comes last."""
    chain = [error]
    while len(chain) < _MAX_CAUSES:
        cause = chain[-1].__cause__ or getattr(chain[-1], "orig", None)  # SQLAlchemy keeps the driver's error in orig
        if cause is None and _number(chain[-1]) == _MYSQL_NO_SUCH_SAVEPOINT:
            # On MySQL, a refusal can end the whole transaction. The ORM's rollback to a savepoint then fails, and that
            # error hides the refusal. The refusal is the exception that was being handled at the time.
            cause = chain[-1].__context__
        if not isinstance(cause, BaseException):
            break
        chain.append(cause)
    return chain


def is_from_driver(error: BaseException) -> bool:
    """Reports whether a database driver has raised the error, or one of its causes.

    Any other exception, such as one from a signal handler, may have interrupted the driver in the middle of an
    exchange."""
    return isinstance(error, Exception) and any(kind.__name__ in _DRIVER_ERRORS for cause in causes(error) for kind in type(cause).__mro__)


def sqlstate(error: BaseException) -> str:
    """Returns the SQLSTATE of the driver's error, or "" if the driver doesn't provide one."""
    chain = causes(error)
    for cause in reversed(chain):
        state = getattr(cause, "sqlstate", None) or getattr(cause, "pgcode", None)
        if isinstance(state, str):
            return state
        if cause.args and isinstance(cause.args[0], dict) and "C" in cause.args[0]:  # pg8000 has it in the field C
            return str(cause.args[0]["C"])
        if _number(cause):
            break  # stop at MySQL's error: an outer one may belong to a failed rollback
    return ""


def mysql_number(error: BaseException) -> int:
    """Returns MySQL's error number from the error or its causes, or 0 if there is none."""
    return next(filter(None, map(_number, causes(error))), 0)


def message(error: BaseException) -> str:
    """Returns the first line of the driver's message."""
    cause = causes(error)[-1]
    text = str(cause.args[1]) if _number(cause) else str(cause)
    return text.partition("\n")[0]


def _number(error: BaseException) -> int:
    """Returns MySQL's error number of this one exception, or 0. MySQL's drivers raise errors with the arguments
    (number, message)."""
    if len(error.args) >= 2 and isinstance(error.args[0], int) and not isinstance(error, OSError):
        return error.args[0]
    return 0


def _sqlstate_from_message(error: BaseException) -> str:
    """Derives the guard's SQLSTATE from an error's message, for SQLite and mysqlclient, which provide no SQLSTATE.

    Only the start of the message counts, because the rest contains names that users choose."""
    sqlite3 = sys.modules.get("sqlite3")
    # These are the errors with which the guard refuses on MySQL and on SQLite.
    if _number(error) == _MYSQL_SIGNAL or sqlite3 and isinstance(error, sqlite3.IntegrityError):
        return _SQLSTATES.get(message(error).partition(": ")[0], "")
    return ""
