"""Fences Django's databases. Importing this module installs its hooks, which ignore aliases that were never fenced.

An execute_wrapper never sees commits, COPY or callproc, and belongs to one thread's connection, while async code runs
its queries in other threads. So the hooks are on the classes of connections and cursors."""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Callable, Hashable, Iterator
from typing import Any, TypeVar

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

T = TypeVar("T")

_MYSQL_IN_TRANSACTION = 1568
_POOL_WAIT_SECONDS = 0.1  # for a connection that was idle a moment ago

_fenced_aliases: set[str] = set()


class AliasDatabase:
    asyncio_only = False

    def __init__(self, alias: str) -> None:
        vendor = connections[alias].vendor
        if vendor not in ("postgresql", "mysql"):
            raise _scope.unsupported(vendor)
        self.key: Hashable = alias
        _fenced_aliases.add(alias)

    @contextlib.contextmanager
    def connect(self) -> Iterator[Link]:
        db = connections[self.key]
        if db.in_atomic_block or db.connection is not None and _in_manual_transaction(db):
            raise already_in_transaction()
        _close_if_tainted(db)
        _close_if_reported_dead(db)
        if db.connection is not None and _link(db).is_closed():  # the job may begin by replacing it
            with self.connect_apart() as apart:
                yield apart
            return
        link = None
        try:
            db.cursor().close()  # connects, and checks the connection's health
            link = _link(db)
            if not db.autocommit and not _is_suspended(db):
                db.commit()  # connecting has run statements
            with db.wrap_database_errors:
                yield link
        except BaseException as error:
            if link and is_from_driver(error) and link.was_disconnected_by(error):
                db._fencepost_disconnect = error
            elif link and link.abandoned:
                _close_quietly(db)
            raise

    @contextlib.contextmanager
    def connect_apart(self) -> Iterator[Link]:
        db = connections[self.key].copy()
        db.settings_dict["OPTIONS"].pop("pool", None)
        try:
            db.ensure_connection()
            with db.wrap_database_errors:
                yield _link(db)
        finally:
            _close_quietly(db)

    def close_tainted(self) -> None:
        db = connections[self.key]
        _close_if_tainted(db)
        if pool := getattr(db, "pool", None):
            _close_tainted_in(pool)

    async def run_blocking(self, function: Callable[[], T]) -> T:
        result: T = await sync_to_async(function)()
        return result


def _link(db: Any) -> Link:
    return Link(db.connection, db.connection, db.vendor == "mysql")


def _is_suspended(db: Any) -> bool:
    """Whether the fence still follows a transaction of an earlier block, which the server has rolled back."""
    fence = _fence_of(db)
    return bool(fence and fence.applies())


def _close_quietly(db: Any) -> None:
    with contextlib.suppress(DjangoError):  # some drivers refuse a second close
        db.close()


def _close_if_tainted(db: Any) -> None:
    """It waits for the end of a transaction, and of manual mode, which a new connection would not be in."""
    if not is_tainted(db.connection) or db.in_atomic_block or db.autocommit != db.settings_dict["AUTOCOMMIT"]:
        return
    fence = _fence_of(db)
    if fence and (fence.autocommits() or not fence.in_transaction()) and not fence.link.in_transaction():
        _close_quietly(db)


def _close_if_reported_dead(db: Any) -> None:
    """Outside requests, Django never reconnects. So a worker that has lost its connection in one run would fail in all later ones."""
    reported = db.errors_occurred and not getattr(db, "_fencepost_disconnect", None)
    if reported and db.connection is not None and db.autocommit == db.settings_dict["AUTOCOMMIT"] and not db.is_usable():
        _close_quietly(db)


def _close_before_reuse(db: Any) -> None:
    """A job keeps its connection until its block ends, also for what it runs unfenced."""
    if not is_tainted(db.connection) or _scope.is_unfenced():
        return
    if not any(db.connection in scope.connections and not scope.ended for scope in _scope.current(db.alias)):
        _close_if_tainted(db)


def _close_tainted_in(pool: Any) -> None:
    """psycopg's pool hands its idle connections out in turn, and replaces one that comes back closed."""
    for _ in range(pool.get_stats().get("pool_available", 0)):
        connection = pool.getconn(timeout=_POOL_WAIT_SECONDS)
        try:
            if is_tainted(connection):
                connection.close()
        finally:
            pool.putconn(connection)


def _raise_noted_disconnect(db: Any) -> None:
    """If the start of a block has found the connection dead, its next use gets that error, as it would without the fence."""
    error = vars(db).pop("_fencepost_disconnect", None)
    if error and db.connection is not None:
        raise error


def _in_manual_transaction(db: Any) -> bool:
    link = _link(db)
    if not link.mysql or db.autocommit:
        return bool(link.in_transaction())
    try:
        with db.wrap_database_errors:
            link.run("SET TRANSACTION READ WRITE")  # mysqlclient doesn't tell, but the server refuses this in a transaction
    except Exception as error:
        if mysql_number(error) != _MYSQL_IN_TRANSACTION:
            raise
        return True
    return False


class _ConnectionFence(Fence):
    def _is_attached(self, handle: Any) -> bool:
        return handle.connection is self.link.dbapi and not handle.closed_in_transaction

    def _discard(self, handle: Any) -> None:
        # In an atomic block, close would make the block end without an error. Its rollback comes here again.
        if self._is_attached(handle) and not handle.in_atomic_block:
            _close_quietly(handle)


def _fence_of(db: Any) -> Fence | None:
    if db.alias not in _fenced_aliases or db.connection is None:
        return None
    fence: Fence | None = getattr(db, "_fencepost", None)
    if fence is None:
        fence = db._fencepost = _ConnectionFence(db.alias, db, _link(db))
        if db.in_atomic_block or fence.link.in_transaction():  # since before the alias's first block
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
    db._fencepost = None
    db._fencepost_disconnect = None
    try:
        _original_connect(db)
    except (Error, RuntimeError):
        if _fence_of(db):
            db.close()  # the fence has refused a statement that sets the connection up, and Django would keep it as it is
        raise
    if is_tainted(db.connection):  # it comes from a pool, which has only so many
        db.close()
        _connect(db)


@functools.wraps(_original_close)
def _close(db: Any) -> None:
    if is_tainted(db.connection) and getattr(db, "pool", None):
        db.validate_thread_sharing()
        db.connection.close()
    _original_close(db)


def _cursor(db: Any, *arguments: Any, **options: Any) -> Any:
    _close_before_reuse(db)
    _raise_noted_disconnect(db)
    fence = _fence_of(db)
    if fence and fence.failure():
        return db.make_cursor(NoCursor())
    cursor = _original_cursor(db, *arguments, **options)
    fence = _fence_of(db)  # it may have connected
    if fence and not fence.applies():
        fence.note_unfenced_use(caller())
    return cursor


def _commit(db: Any) -> None:
    fence = _fence_of(db)
    if fence is None:
        _original_commit(db)
        return
    try:
        fence.in_turn(fence.commit, lambda: _original_commit(db))
    except BaseException:
        db.run_on_commit = []  # Django drops them only after its own errors, and would run them after the next commit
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
        db.commit()  # as MySQL would, where the fence can't see it
    _original_set_autocommit(db, autocommit, *arguments, **options)


def _exit_atomic(block: Any, kind: type[BaseException] | None, *error: Any) -> None:
    """If the job has swallowed the error of a save, Django rolls the block back silently."""
    fence = _fence_of(transaction.get_connection(block.using)) if kind is None else None
    failure = fence.failure() if fence else None
    if failure is None:
        _original_exit_atomic(block, kind, *error)
        return
    _original_exit_atomic(block, type(failure), failure, None)
    raise failure


def _get_driver_cursor(wrapper: Any) -> Any:
    """Every method of Django's cursor goes through this, also in a cursor that is older than the fenced block."""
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
    """Lets a cursor outlive a connection that the fence has discarded."""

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
