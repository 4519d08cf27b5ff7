"""Fences Django's databases. Importing this module installs its hooks, which ignore aliases that were never fenced.

An execute_wrapper never sees commits, COPY or callproc, and belongs to one thread's connection, while async code runs
its queries in other threads. So the hooks are on the classes of connections and cursors."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Hashable, Iterator
from typing import Any, TypeVar

from asgiref.sync import sync_to_async
from django.db import connections, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.utils import CursorWrapper

from .._errors import Error
from .cursor import FencedCursor, NoCursor
from .fence import Fence, already_in_transaction, caller
from .link import Link
from .refusal import mysql_number

T = TypeVar("T")

_MYSQL_IN_TRANSACTION = 1568

_fenced_aliases: set[str] = set()


class AliasDatabase:
    asyncio_only = False

    def __init__(self, alias: str) -> None:
        vendor = connections[alias].vendor
        if vendor not in ("postgresql", "mysql"):
            raise ValueError(f"fenced supports PostgreSQL, MariaDB and MySQL, not {vendor}")
        self.key: Hashable = alias
        _fenced_aliases.add(alias)

    @contextlib.contextmanager
    def connect(self) -> Iterator[Link]:
        db = connections[self.key]
        if db.in_atomic_block or db.connection is not None and _in_manual_transaction(db):
            raise already_in_transaction()
        db.cursor().close()  # connects, and checks the connection's health
        if not db.autocommit:
            db.commit()  # connecting has run statements
        with db.wrap_database_errors:
            yield _link(db)

    @contextlib.contextmanager
    def connect_apart(self) -> Iterator[Link]:
        db = connections[self.key].copy()
        db.settings_dict["OPTIONS"].pop("pool", None)
        with contextlib.closing(db):
            db.ensure_connection()
            yield _link(db)

    async def run_blocking(self, function: Callable[[], T]) -> T:
        result: T = await sync_to_async(function)()
        return result


def _link(db: Any) -> Link:
    return Link(db.connection, db.connection, db.vendor == "mysql")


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
            with contextlib.suppress(Exception):  # some drivers refuse a second close
                handle.close()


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
_original_cursor = BaseDatabaseWrapper._cursor
_original_commit = BaseDatabaseWrapper._commit
_original_rollback = BaseDatabaseWrapper._rollback
_original_set_autocommit = BaseDatabaseWrapper.set_autocommit
_original_exit_atomic = transaction.Atomic.__exit__


def _connect(db: Any) -> None:
    db._fencepost = None
    try:
        _original_connect(db)
    except (Error, RuntimeError):
        if _fence_of(db):
            db.close()  # the fence has refused a statement that sets the connection up, and Django would keep it as it is
        raise


def _cursor(db: Any, *arguments: Any, **options: Any) -> Any:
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
        fence.commit(lambda: _original_commit(db))
    except BaseException:
        db.run_on_commit = []  # Django drops them only after its own errors, and would run them after the next commit
        raise


def _rollback(db: Any) -> None:
    fence = _fence_of(db)
    if fence is None:
        _original_rollback(db)
        return
    fence.roll_back(lambda: _original_rollback(db))


def _set_autocommit(db: Any, autocommit: bool, *arguments: Any, **options: Any) -> None:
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
        attributes["_fencepost_cursor"] = FencedCursor(attributes["cursor"], fence, attributes["db"])
        attributes["_fencepost"] = fence
    return attributes["_fencepost_cursor"]


def _set_driver_cursor(wrapper: Any, cursor: Any) -> None:
    vars(wrapper).update(cursor=cursor, _fencepost=None)


BaseDatabaseWrapper.connect = _connect
BaseDatabaseWrapper._cursor = _cursor
BaseDatabaseWrapper._commit = _commit
BaseDatabaseWrapper._rollback = _rollback
BaseDatabaseWrapper.set_autocommit = _set_autocommit
transaction.Atomic.__exit__ = _exit_atomic
CursorWrapper.cursor = property(_get_driver_cursor, _set_driver_cursor)
