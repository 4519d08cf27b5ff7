"""The adapter for Django. Importing this module installs its hooks, which ignore database aliases that were never
fenced.

Django's public hook, execute_wrapper, is not enough. It never sees commits, COPY or callproc. It also belongs to one
thread's connection, while async code runs its queries in other threads. So the end of this file replaces methods of
Django's connection and cursor classes, and the replacements report to each connection's Fence (fence.py).

`db` is always Django's connection wrapper, and db.connection is the driver's connection. "Manual mode" means that
Django's autocommit is off. A "tainted" connection may have settings or locks that a refused job could not undo
(discard.py).

The Fence's methods that this file uses: applies() reports whether a `fenced` block covers the next statement. failure()
returns the error with which the fence has rolled the transaction back, or None. note_unfenced_use(caller()) records
that this task or thread uses the connection outside any block, so that its open transaction can't be guarded later.
in_turn(f, ...) calls f, and in auto-commit mode holds the connection's lock meanwhile."""

import contextlib
import functools
from collections.abc import Callable, Hashable, Iterator
from typing import Any

from asgiref.sync import sync_to_async
from django.db import Error as DjangoError
from django.db import connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.utils import CursorWrapper

from .._errors import Error
from . import scope as _scope
from .cursor import NoCursor, fence_cursor
from .discard import is_tainted
from .fence import Fence, already_in_transaction
from .link import Link
from .refusal import is_from_driver, mysql_number
from .transaction import caller

_MYSQL_IN_TRANSACTION = 1568  # MySQL's error number for SET TRANSACTION inside a transaction
_POOL_WAIT_SECONDS = 0.1  # how long to wait for a pooled connection that was idle a moment ago

_fenced_aliases: set[str] = set()


class AliasDatabase:
    """Gives `fenced` connections to one of Django's database aliases. It implements Database (scope.py)."""

    asyncio_only = False  # a plain `with fenced(...)` works too

    def __init__(self, alias: str) -> None:
        vendor = connections[alias].vendor
        if vendor not in ("postgresql", "mysql"):
            raise _scope.unsupported(vendor)
        self.key: Hashable = alias
        _fenced_aliases.add(alias)

    @contextlib.contextmanager
    def connect(self) -> Iterator[Link]:
        """Yields a link to this thread's connection. Raises if that connection is in a transaction."""
        db = connections[self.key]
        if db.in_atomic_block or db.connection is not None and _in_manual_transaction(db):
            raise already_in_transaction()
        _close_if_tainted(db)
        _close_if_reported_dead(db)
        # Leave a closed connection alone, and use a separate one, because the job may begin by replacing it.
        if db.connection is not None and _link(db).is_closed():
            with self.connect_apart() as apart:
                yield apart
            return
        link = None
        try:
            db.cursor().close()  # connects, and checks the connection's health
            link = _link(db)
            # In manual mode, end the transaction that Django's set-up statements have begun, unless one is suspended.
            if not db.autocommit and not _is_suspended(db):
                db.commit()
            with db.wrap_database_errors:
                yield link
        except BaseException as error:
            if link and is_from_driver(error) and link.was_disconnected_by(error):
                db._fencepost_disconnect = error  # keep the error, to raise it at the connection's next use
            elif link and link.abandoned:  # the fence has closed the connection, or found it dead
                _close_quietly(db)
            raise

    @contextlib.contextmanager
    def connect_apart(self) -> Iterator[Link]:
        """Yields a link to a new connection outside the pool, and closes it afterwards."""
        db = connections[self.key].copy()
        db.settings_dict["OPTIONS"].pop("pool", None)
        try:
            db.ensure_connection()
            with db.wrap_database_errors:
                yield _link(db)
        finally:
            _close_quietly(db)

    def close_tainted(self) -> None:
        """Closes this thread's connection if it is tainted, and the tainted ones that are idle in the pool."""
        db = connections[self.key]
        _close_if_tainted(db)
        if pool := getattr(db, "pool", None):
            _close_tainted_in(pool)

    async def run_blocking[T](self, function: Callable[[], T]) -> T:
        result: T = await sync_to_async(function)()
        return result


def _link(db: Any) -> Link:
    # A Link takes a blocking connection and the driver's own. With Django, they are the same object.
    return Link(db.connection, db.connection, db.vendor == "mysql")


def _is_suspended(db: Any) -> bool:
    """Reports whether the fence still tracks a suspended transaction of an earlier block, which the server has already
    rolled back."""
    fence = _fence_of(db)
    return bool(fence and fence.applies())


def _close_quietly(db: Any) -> None:
    with contextlib.suppress(DjangoError):  # some drivers refuse a second close
        db.close()


def _close_if_tainted(db: Any) -> None:
    """Closes a tainted connection if the program won't notice that.

    It would notice during a transaction. It would also notice if it has switched the autocommit mode, because a new
    connection starts in the configured mode."""
    if not is_tainted(db.connection) or db.in_atomic_block or db.autocommit != db.settings_dict["AUTOCOMMIT"]:
        return
    fence = _fence_of(db)
    # Neither the fence nor the driver may know of an open transaction.
    if fence and (fence.autocommits() or not fence.in_transaction()) and not fence.link.in_transaction():
        _close_quietly(db)


def _close_if_reported_dead(db: Any) -> None:
    """Closes a connection that has had an error, and is no longer usable.

    Outside of requests, Django never reconnects. So a worker that has lost its connection in one run would fail in all
    later runs."""
    # The job has seen the error, unless it is one that _raise_noted_disconnect has yet to raise.
    reported = db.errors_occurred and not getattr(db, "_fencepost_disconnect", None)
    if reported and db.connection is not None and db.autocommit == db.settings_dict["AUTOCOMMIT"] and not db.is_usable():
        _close_quietly(db)


def _close_before_reuse(db: Any) -> None:
    """Closes a tainted connection before its next use. But a job keeps its connection until its block ends, even inside
    unfenced()."""
    if not is_tainted(db.connection) or _scope.is_unfenced():
        return
    # scope.connections are those on which the scope's job may have left settings or locks.
    if not any(db.connection in scope.connections and not scope.ended for scope in _scope.current(db.alias)):
        _close_if_tainted(db)


def _close_tainted_in(pool: Any) -> None:
    """Closes the tainted connections that are idle in psycopg's pool.

    The pool hands out its idle connections round-robin, so the loop sees each of them. It replaces one that comes back
    closed."""
    for _ in range(pool.get_stats().get("pool_available", 0)):
        connection = pool.getconn(timeout=_POOL_WAIT_SECONDS)
        try:
            if is_tainted(connection):
                connection.close()
        finally:
            pool.putconn(connection)


def _raise_noted_disconnect(db: Any) -> None:
    """Raises the error that AliasDatabase.connect has saved, if there is one.

    If the start of a block finds the connection dead, the block still starts. The error is saved for the connection's
    next use, where the job would have got it without the fence."""
    error = vars(db).pop("_fencepost_disconnect", None)
    if error and db.connection is not None:
        raise error


def _in_manual_transaction(db: Any) -> bool:
    """Reports whether the driver's connection has an open transaction."""
    link = _link(db)
    if not link.mysql or db.autocommit:
        return bool(link.in_transaction())
    try:
        with db.wrap_database_errors:
            # mysqlclient doesn't report an open transaction, but the server refuses this statement inside one.
            link.run("SET TRANSACTION READ WRITE")
    except Exception as error:
        if mysql_number(error) != _MYSQL_IN_TRANSACTION:
            raise
        return True
    return False


class _ConnectionFence(Fence):
    """The Fence of one Django connection. Its handle is Django's connection wrapper."""

    def _is_attached(self, handle: Any) -> bool:
        """Reports whether Django's wrapper still uses this fence's connection."""
        return handle.connection is self.link.dbapi and not handle.closed_in_transaction

    def _discard(self, handle: Any) -> None:
        """Keeps Django from reusing a connection that the fence has closed or found dead."""
        # Inside an atomic block, closing would let that block end without an error. The block's rollback calls this
        # again later.
        if self._is_attached(handle) and not handle.in_atomic_block:
            _close_quietly(handle)


def _fence_of(db: Any) -> Fence | None:
    """Returns the Fence of db's connection, which it creates on first use. Returns None if db is not connected, or was
    never fenced."""
    if db.alias not in _fenced_aliases or db.connection is None:
        return None
    fence: Fence | None = getattr(db, "_fencepost", None)
    if fence is None:
        fence = db._fencepost = _ConnectionFence(db.alias, db, _link(db))
        if db.in_atomic_block or fence.link.in_transaction():  # the transaction began before the alias was first fenced
            fence.note_unfenced_use(caller())
    return fence


_original_connect = BaseDatabaseWrapper.connect
_original_close = BaseDatabaseWrapper.close
_original_cursor = BaseDatabaseWrapper._cursor
_original_commit = BaseDatabaseWrapper._commit
_original_rollback = BaseDatabaseWrapper._rollback
_original_set_autocommit = BaseDatabaseWrapper.set_autocommit
_original_exit_atomic = transaction.Atomic.__exit__


def _connect(db: Any) -> None:
    """Replaces connect. It drops the old connection's Fence, and never keeps a tainted connection."""
    db._fencepost = None
    db._fencepost_disconnect = None
    try:
        _original_connect(db)
    except (Error, RuntimeError):
        if _fence_of(db):
            # The fence has refused one of Django's set-up statements. Django would keep using the half-configured
            # connection.
            db.close()
        raise
    if is_tainted(db.connection):  # it came from a pool; the pool is finite, so this recursion ends
        db.close()
        _connect(db)


@functools.wraps(_original_close)
def _close(db: Any) -> None:
    """Replaces close. It really closes a tainted connection, which Django would otherwise return to its pool."""
    if is_tainted(db.connection) and getattr(db, "pool", None):
        db.validate_thread_sharing()
        db.connection.close()
    _original_close(db)


def _cursor(db: Any, *arguments: Any, **options: Any) -> Any:
    """Replaces _cursor. In a transaction that the fence has rolled back, it returns a cursor that needs no connection."""
    _close_before_reuse(db)
    _raise_noted_disconnect(db)
    fence = _fence_of(db)
    if fence and fence.failure():
        return db.make_cursor(NoCursor())
    cursor = _original_cursor(db, *arguments, **options)
    fence = _fence_of(db)  # _original_cursor may have opened a new connection
    if fence and not fence.applies():
        fence.note_unfenced_use(caller())
    return cursor


def _commit(db: Any) -> None:
    """Replaces _commit. The fence may refuse the commit, and then rolls back and raises."""
    fence = _fence_of(db)
    if fence is None:
        _original_commit(db)
        return
    try:
        fence.in_turn(fence.commit, lambda: _original_commit(db))
    except BaseException:
        # Drop the on_commit callbacks. Django does that only after its own errors, and would run them after the next
        # commit.
        db.run_on_commit = []
        raise


def _rollback(db: Any) -> None:
    fence = _fence_of(db)
    if fence is None:
        _original_rollback(db)
        return
    fence.in_turn(fence.roll_back, lambda: _original_rollback(db))


def _set_autocommit(db: Any, autocommit: bool, *arguments: Any, **options: Any) -> None:
    if not autocommit:
        _close_before_reuse(db)
        _raise_noted_disconnect(db)
    fence = _fence_of(db)
    if autocommit and fence and fence.link.mysql and fence.in_transaction():
        # Switching autocommit on makes MySQL commit, unseen by the fence. So commit through the fence first.
        db.commit()
    _original_set_autocommit(db, autocommit, *arguments, **options)


def _exit_atomic(block: Any, kind: type[BaseException] | None, *error: Any) -> None:
    """Replaces Atomic.__exit__. It raises the fence's failure if the atomic block would otherwise end without an error.

    If the job has swallowed the error of a save, Django would roll the block back silently."""
    fence = _fence_of(transaction.get_connection(block.using)) if kind is None else None
    failure = fence.failure() if fence else None
    if failure is None:
        _original_exit_atomic(block, kind, *error)
        return
    _original_exit_atomic(block, type(failure), failure, None)
    raise failure


def _get_driver_cursor(wrapper: Any) -> Any:
    """The getter of CursorWrapper.cursor. It returns the driver's cursor, wrapped in a FencedCursor while the fence
    applies.

    Every method of Django's cursor reads this attribute, so even a cursor from before the fenced block is fenced."""
    attributes = vars(wrapper)
    fence = _fence_of(attributes["db"])
    if not fence or not fence.applies():
        return attributes["cursor"]
    if attributes.get("_fencepost") is not fence:
        attributes["_fencepost_cursor"] = fence_cursor(attributes["cursor"], fence, attributes["db"])
        attributes["_fencepost"] = fence
    return attributes["_fencepost_cursor"]


def _set_driver_cursor(wrapper: Any, cursor: Any) -> None:
    vars(wrapper).update(cursor=cursor, _fencepost=None)


def _reconnecting(method: Callable[..., Any]) -> Callable[..., Any]:
    """Wraps a method of Django's cursor, so that it switches to the new connection if its tainted one has been closed."""

    @functools.wraps(method)
    def send(wrapper: Any, *arguments: Any, **options: Any) -> Any:
        connection = getattr(vars(wrapper)["cursor"], "connection", None)
        if is_tainted(connection) and connection is not wrapper.db.connection:
            wrapper.cursor = vars(wrapper.db.cursor())["cursor"]
        return method(wrapper, *arguments, **options)

    return send


CursorWrapper.execute = _reconnecting(CursorWrapper.execute)
CursorWrapper.executemany = _reconnecting(CursorWrapper.executemany)
CursorWrapper.callproc = _reconnecting(CursorWrapper.callproc)
BaseDatabaseWrapper.connect = _connect
BaseDatabaseWrapper.close = _close
BaseDatabaseWrapper._cursor = _cursor
BaseDatabaseWrapper._commit = _commit
BaseDatabaseWrapper._rollback = _rollback
BaseDatabaseWrapper.set_autocommit = _set_autocommit
transaction.Atomic.__exit__ = _exit_atomic
CursorWrapper.cursor = property(_get_driver_cursor, _set_driver_cursor)
