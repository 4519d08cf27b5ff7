"""Fences SQLAlchemy's engines. Importing this module installs its hooks, which ignore engines that were never fenced.

Engine events can't surround a statement, and never see the cursors of raw_connection. So the hooks are on the
pool's proxy for a checked-out connection, from which every cursor, commit and rollback comes."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import gc
import inspect
import threading
import traceback
import weakref
from collections.abc import Callable, Hashable, Iterator
from typing import Any, TypeVar

import sqlalchemy
from sqlalchemy.orm import Session, scoped_session

from . import scope as _scope
from .cursor import FencedCursor, NoCursor
from .fence import Fence, caller
from .link import Link
from .scope import Scope
from .sessions import Origin

T = TypeVar("T")

_Proxy = sqlalchemy.pool._ConnectionFairy

# The methods of the drivers' connections that would send statements past the fence.
_UNFENCEABLE = {
    "tpc_begin": "a two-phase transaction: a new holder could not end it once it is prepared",
    "transaction": "the driver's transaction block: use commit and rollback, or SQLAlchemy's begin",
    "query": "the driver's method query: use a cursor",
    "run": "the driver's method run: use a cursor",
}

# An engine has one dialect object. It shares that with the copies that execution_options makes, and keeps it after dispose.
_fenced_dialects: weakref.WeakSet[Any] = weakref.WeakSet()


class EngineDatabase:
    def __init__(self, engine: Any) -> None:
        self._engine = getattr(engine, "sync_engine", engine)
        dialect = self._engine.pool._dialect
        if dialect.name not in ("postgresql", "mysql", "mariadb"):
            raise ValueError(f"fenced supports PostgreSQL, MariaDB and MySQL, not {dialect.name}")
        self.key: Hashable = dialect
        self.asyncio_only = bool(dialect.is_async)
        if dialect not in _fenced_dialects:
            _fenced_dialects.add(dialect)
            _note_earlier_transactions(self._engine.pool)

    def connect(self) -> contextlib.AbstractContextManager[Link]:
        pool = self._engine.pool
        if isinstance(pool, sqlalchemy.QueuePool) and pool.checkedin():
            return _link_from(pool)
        return self.connect_apart()  # the caller may hold the pool's last connection

    @contextlib.contextmanager
    def connect_apart(self) -> Iterator[Link]:
        pool = self._engine.pool.recreate()
        try:
            with _link_from(pool) as link:
                yield link
        finally:
            pool.dispose()

    async def run_blocking(self, function: Callable[[], T]) -> T:
        if not self.asyncio_only:
            return await asyncio.to_thread(function)
        result: T = await sqlalchemy.util.greenlet_spawn(function)
        return result


@contextlib.contextmanager
def _link_from(pool: Any) -> Iterator[Link]:
    error_type = pool._dialect.loaded_dbapi.Error
    try:
        with contextlib.closing(pool.connect()) as proxy:
            link = _link(proxy)
            try:
                yield link
            except BaseException as error:
                if not isinstance(error, Exception) or link.was_disconnected_by(error):
                    proxy.invalidate()
                raise
    except error_type as error:
        raise sqlalchemy.exc.DBAPIError.instance(None, None, error, error_type, dialect=pool._dialect) from error


def _link(proxy: Any) -> Link:
    dialect = proxy._pool._dialect
    return Link(proxy.dbapi_connection, dialect.get_driver_connection(proxy.dbapi_connection), dialect.name != "postgresql", dialect.paramstyle)


class _ProxyFence(Fence):
    session: weakref.ref[Any] | None = None  # the last one that was made in a scope, and has begun a transaction here

    def scopes(self) -> tuple[Scope, ...]:
        session = self.session() if self.session else None
        origin = _origin_of(session)
        if session is None or origin is None or origin.scopes == self._inherited or not session.in_transaction():
            return super().scopes()
        return _scope.current(self._key, self._inherited + origin.scopes_on(self._key))

    def _is_attached(self, handle: Any) -> bool:
        return handle.dbapi_connection is self.link.dbapi

    def _discard(self, handle: Any) -> None:
        if self._is_attached(handle):
            handle.invalidate(soft=True)  # the Connection goes on using its proxy, and the pool reconnects afterwards


def _fence_of(proxy: Any) -> _ProxyFence | None:
    if proxy.dbapi_connection is None or proxy._pool._dialect not in _fenced_dialects:
        return None
    fence: _ProxyFence | None = vars(proxy).get("_fencepost")
    if fence is None or fence.link.dbapi is not proxy.dbapi_connection:  # a checkout replaces a connection that fails its ping
        inherited = vars(proxy).get("_fencepost_scopes", ())
        fence = proxy._fencepost = _ProxyFence(proxy._pool._dialect, proxy, _link(proxy), inherited)
    return fence


def _note_earlier_transactions(pool: Any) -> None:
    """Finds the transactions that began before the engine's first fenced block. The pool keeps no list of them.

    Nothing tells whose they are, unless the caller has them in a variable, or the program has no other task or thread."""
    if isinstance(pool, sqlalchemy.QueuePool) and pool.checkedout() == 0:
        return
    alone = _is_alone(pool._dialect.is_async)
    callers = set(_connections_on_the_stack())
    for connection in gc.get_objects():
        if type(connection) is sqlalchemy.Connection and getattr(connection, "_transaction", None) and connection.engine.pool is pool:
            proxy = connection._dbapi_connection
            if proxy is not None and (fence := _fence_of(proxy)):
                fence.note_unfenced_use(caller() if alone or connection in callers else None)


def _connections_on_the_stack() -> Iterator[Any]:
    """The connections in the variables of the running functions, and those of the sessions there."""
    for frame, _ in traceback.walk_stack(inspect.currentframe()):
        for value in list(frame.f_locals.values()):
            if not any(str(kind.__module__).startswith("sqlalchemy.") for kind in type(value).__mro__):
                continue
            if type(value).__name__ == "AsyncConnection":
                value = value.sync_connection
            blocking = getattr(value, "__dict__", {}).get("sync_session") or value
            if type(blocking) is sqlalchemy.Connection:
                yield blocking
            transaction = getattr(blocking, "__dict__", {}).get("_transaction")
            yield from (entry[0] for entry in getattr(transaction, "_connections", {}).values())


def _is_alone(is_async: bool) -> bool:
    if is_async:
        names = [task.get_name() for task in asyncio.all_tasks()]
    else:
        names = [thread.name for thread in threading.enumerate()]
    return sum(not name.startswith("fencepost ") for name in names) <= 1


def _origin_of(session: Any) -> Origin | None:
    return getattr(session, "_fencepost_origin", None)


def _note_origin(session: Any) -> None:
    """Makes a session carry the caller's scopes, beside those of its own that are still running."""
    origin = _origin_of(session)
    earlier = origin.scopes if origin else ()
    scopes = tuple(scope for scope in dict.fromkeys(earlier + _scope.entered()) if not scope.ended)
    if scopes == earlier:
        return
    session._fencepost_origin = Origin(scopes)
    for scope in scopes:
        scope.carried = True


def _pass_on_origin(session: Any, _: object, connection: Any) -> None:
    fence = _fence_of(connection.connection) if _origin_of(session) else None
    if fence is None:
        return
    is_new_checkout = fence.session is None and session.bind is not connection
    fence.session = weakref.ref(session)
    if is_new_checkout and fence.scopes():
        fence.forget_unfenced_use()


def _note_session_scopes(session: Any, _: object) -> None:
    """A session keeps its changes until it flushes, which may be after the block. So its transaction remembers the scopes."""
    scopes = _scope.entered()
    transaction = session.get_transaction() if scopes else None
    if transaction is not None:
        transaction._fencepost_scopes = tuple(dict.fromkeys(getattr(transaction, "_fencepost_scopes", ()) + scopes))


def _pass_on_session_scopes(session: Any, transaction: Any, connection: Any) -> None:
    scopes = getattr(transaction, "_fencepost_scopes", ())
    if scopes and (fence := _fence_of(connection.connection)):
        fence.note_earlier_begin(scopes)


_original_init = _Proxy.__init__
_original_cursor = _Proxy.cursor
_original_getattr = _Proxy.__getattr__
_original_init_session = Session.__init__
_original_get_session = scoped_session.__call__


@functools.wraps(_original_init_session)
def _init_session(session: Any, /, *arguments: Any, **options: Any) -> None:
    """SQLAlchemy has no event for a new session. An AsyncSession makes a Session, too."""
    _original_init_session(session, *arguments, **options)
    _note_origin(session)


@functools.wraps(_original_get_session)
def _get_session(registry: Any, /, **options: Any) -> Any:
    """The caller can't tell whether a scoped_session makes a session or reuses one, so both count as new."""
    session = _original_get_session(registry, **options)
    _note_origin(session)
    return session


def _init(proxy: Any, pool: Any, *arguments: Any, **options: Any) -> None:
    _original_init(proxy, pool, *arguments, **options)
    if scopes := _scope.current(pool._dialect):
        proxy._fencepost_scopes = scopes
        for scope in scopes:
            scope.carried = True


def _cursor(proxy: Any, *arguments: Any, **options: Any) -> Any:
    fence = _fence_of(proxy)
    if fence and fence.applies():
        cursor = NoCursor() if fence.failure() else _original_cursor(proxy, *arguments, **options)
        return FencedCursor(cursor, fence, proxy)
    cursor = _original_cursor(proxy, *arguments, **options)
    if fence:
        fence.note_unfenced_use(caller())
    return cursor


def _getattr(proxy: Any, name: str) -> Any:
    """The proxy forwards everything but cursor to the driver's connection."""
    attribute = _original_getattr(proxy, name)
    fence = _fence_of(proxy) if name in ("commit", "rollback", "execute", *_UNFENCEABLE) else None
    if fence is None:
        return attribute
    if name == "commit":
        return functools.partial(fence.commit, attribute)
    if name == "rollback":
        return functools.partial(fence.roll_back, attribute)
    if not fence.applies():
        return attribute
    if name == "execute":
        return proxy.cursor().execute
    raise RuntimeError(f"can't fence {_UNFENCEABLE[name]}")


_Proxy.__init__ = _init
_Proxy.cursor = _cursor
_Proxy.__getattr__ = _getattr
Session.__init__ = _init_session
scoped_session.__call__ = _get_session
sqlalchemy.event.listen(Session, "after_transaction_create", _note_session_scopes)
sqlalchemy.event.listen(Session, "after_attach", _note_session_scopes)
sqlalchemy.event.listen(Session, "after_begin", _pass_on_session_scopes, insert=True)  # the program's listeners may send statements
sqlalchemy.event.listen(Session, "after_begin", _pass_on_origin, insert=True)
