"""Fences SQLAlchemy's engines. Importing this module installs its hooks, which ignore engines that were never fenced.

Engine events can't surround a statement, and never see the cursors of raw_connection. So the hooks are on the
pool's proxy for a checked-out connection, from which every cursor, commit and rollback comes. The rest uses public events."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import weakref
from collections.abc import Callable, Hashable, Iterator
from typing import Any, TypeVar

import sqlalchemy
from sqlalchemy.orm import Session, SessionTransactionOrigin, scoped_session

from . import scope as _scope
from .cursor import NoCursor, fence_cursor, hidden_diagnostics
from .discard import is_tainted
from .fence import Fence
from .link import Link
from .scope import Scope
from .sessions import Origin
from .transaction import caller

T = TypeVar("T")

_Proxy = sqlalchemy.pool._ConnectionFairy

# The methods of the drivers' connections that would send statements past the fence.
_UNFENCEABLE = {
    "tpc_begin": "a two-phase transaction: a new holder could not end it once it is prepared",
    "transaction": "the driver's transaction block: use commit and rollback, or SQLAlchemy's begin",
    "query": "the driver's method query: use a cursor",
    "run": "the driver's method run: use a cursor",
}
# Those of MySQL's drivers that describe the last statement.
_DIAGNOSTICS = "insert_id", "affected_rows", "show_warnings", "warning_count"

# An engine has one dialect object. It shares that with the copies that execution_options makes, and keeps it after dispose.
_fenced_dialects: weakref.WeakSet[Any] = weakref.WeakSet()


class EngineDatabase:
    def __init__(self, engine: Any) -> None:
        self._engine = getattr(engine, "sync_engine", engine)
        dialect = self._engine.pool._dialect
        if dialect.name not in ("postgresql", "mysql", "mariadb"):
            raise _scope.unsupported(dialect.name)
        self.key: Hashable = dialect
        self.asyncio_only = bool(dialect.is_async)
        if dialect not in _fenced_dialects:
            _fenced_dialects.add(dialect)
            pool = self._engine.pool
            if not isinstance(pool, sqlalchemy.QueuePool) or pool.checkedout():
                _watch_for_earlier_transactions()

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

    def close_tainted(self) -> None:
        """Only a checkout keeps other threads away from an idle connection. It replaces a tainted one."""
        pool = self._engine.pool
        if not isinstance(pool, sqlalchemy.QueuePool):
            return
        with contextlib.suppress(sqlalchemy.exc.TimeoutError), contextlib.ExitStack() as taken:
            for _ in range(pool.checkedin()):
                if pool.checkedin():
                    taken.callback(pool.connect().close)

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
                if not isinstance(error, Exception) or link.abandoned or link.was_disconnected_by(error):
                    proxy.invalidate()
                raise
    except error_type as error:
        raise sqlalchemy.exc.DBAPIError.instance(None, None, error, error_type, dialect=pool._dialect) from error


def _link(proxy: Any) -> Link:
    dialect = proxy._pool._dialect
    return Link(proxy.dbapi_connection, dialect.get_driver_connection(proxy.dbapi_connection), dialect.name != "postgresql", dialect.paramstyle)


class _ProxyFence(Fence):
    session: weakref.ref[Any] | None = None  # the last one that has begun a transaction here
    session_checked_out = False  # it was not given the connection

    def scopes(self) -> tuple[Scope, ...]:
        session = self.session() if self.session else None
        origin = _origin_of(session)
        if session is None or origin is None or origin.scopes == self._inherited or not session.in_transaction():
            return super().scopes()
        return _scope.current(self._key, self._inherited + origin.scopes_on(self._key))

    def _active_session(self) -> Any:
        session = self.session() if self.session else None
        return session if session is not None and session.in_transaction() else None

    def _is_implicit(self) -> bool:
        session = self._active_session()
        if not getattr(session, "_fencepost_of_job", False):  # a worker thread may have begun it for a request that goes on elsewhere
            return False
        return self.session_checked_out and session.get_transaction().origin is SessionTransactionOrigin.AUTOBEGIN

    def _may_suspend(self) -> bool:
        session = self._active_session()
        return session is None or self._is_implicit() and not (session.new or session.dirty or session.deleted)

    def _expire_loaded(self) -> None:
        session = self._active_session()
        if session is not None and session.expire_on_commit and self._may_suspend():
            session.expire_all()

    def _check_out_again(self) -> None:
        if self._is_implicit():
            self._inherited = _scope.current(self._key)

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


@functools.cache
def _watch_for_earlier_transactions() -> None:
    """A connection from before its engine's first block may be in a transaction. Its next event shows that.

    The listeners are on the class, because the connection may belong to any copy of the engine."""
    sqlalchemy.event.listen(sqlalchemy.Engine, "begin", _note_begin)
    sqlalchemy.event.listen(sqlalchemy.Engine, "before_cursor_execute", _note_earlier_transaction)
    sqlalchemy.event.listen(sqlalchemy.Engine, "commit", _note_earlier_transaction)


def _mark_as_seen(connection: Any) -> bool:
    """Returns whether this is the first event of a connection from before the first block."""
    if connection.dialect not in _fenced_dialects or connection.invalidated:
        return False
    proxy = connection.connection
    if not isinstance(proxy, _Proxy) or "_fencepost_scopes" in vars(proxy):
        return False
    proxy._fencepost_scopes = ()
    return True


def _note_begin(connection: Any) -> None:
    _mark_as_seen(connection)


def _note_earlier_transaction(connection: Any, *_: object) -> None:
    if _mark_as_seen(connection) and (fence := _fence_of(connection.connection)):
        fence.note_unfenced_use(caller())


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
    fence = _fence_of(connection.connection)
    if fence is None:
        return
    is_new_checkout = fence.session is None and session.bind is not connection
    fence.session = weakref.ref(session)
    fence.session_checked_out = is_new_checkout
    if is_new_checkout and _origin_of(session) and fence.scopes():
        fence.forget_unfenced_use()


def _note_session_scopes(session: Any, _: object) -> None:
    """A session keeps its changes until it flushes, which may be after the block. So its transaction remembers the scopes."""
    scopes = _scope.entered()
    transaction = session.get_transaction() if scopes else None
    if transaction is not None:
        session._fencepost_of_job = True
        transaction._fencepost_scopes = tuple(dict.fromkeys(getattr(transaction, "_fencepost_scopes", ()) + scopes))


def _pass_on_session_scopes(session: Any, transaction: Any, connection: Any) -> None:
    scopes = getattr(transaction, "_fencepost_scopes", ())
    if scopes and (fence := _fence_of(connection.connection)):
        fence.note_earlier_begin(scopes)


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


def _check_out(_: object, entry: Any, proxy: Any) -> None:
    dialect = proxy._pool._dialect
    if dialect not in _fenced_dialects:
        return
    if is_tainted(entry.driver_connection):
        raise sqlalchemy.exc.DisconnectionError("fencepost has refused a job that used this connection")  # the pool reconnects
    proxy._fencepost_scopes = _scope.current(dialect)
    for scope in proxy._fencepost_scopes:
        scope.carried = True


def _check_in(_: object, entry: Any) -> None:
    if not is_tainted(entry.driver_connection):
        return
    try:
        entry.invalidate()
    except asyncio.CancelledError:  # raising it here would cost the pool this entry for good
        task = asyncio.current_task()
        assert task
        if hasattr(task, "uncancel"):
            task.uncancel()
        task.cancel()


def _cursor(proxy: Any, *arguments: Any, **options: Any) -> Any:
    fence = _fence_of(proxy)
    if fence is None:
        return _original_cursor(proxy, *arguments, **options)
    applies = fence.applies()
    try:
        cursor = NoCursor() if applies and fence.failure() else _original_cursor(proxy, *arguments, **options)
    except Exception as error:
        fence.explain(error)
        raise
    if not applies:
        fence.note_unfenced_use(caller())
    return fence_cursor(cursor, fence, proxy) if applies or fence.has_only_read() else cursor


def _getattr(proxy: Any, name: str) -> Any:
    """The proxy forwards everything but cursor to the driver's connection."""
    attribute = _original_getattr(proxy, name)
    fence = _fence_of(proxy) if name in ("commit", "rollback", "execute", *_UNFENCEABLE, *_DIAGNOSTICS) else None
    if fence is None:
        return attribute
    if name == "commit":
        return functools.partial(fence.in_turn, fence.commit, attribute)
    if name == "rollback":
        return functools.partial(fence.in_turn, fence.roll_back, attribute)
    if not fence.applies():
        fence.note_more_than_reading()
        return attribute
    if name in _DIAGNOSTICS:
        outlasts_commit = name == "show_warnings" and proxy._pool._dialect.is_mariadb
        if fence.sent_last and not outlasts_commit:
            raise hidden_diagnostics(f"the driver's method {name}")
        return attribute
    if name == "execute":
        return proxy.cursor().execute
    raise RuntimeError(f"can't fence {_UNFENCEABLE[name]}")


_Proxy.cursor = _cursor
_Proxy.__getattr__ = _getattr
Session.__init__ = _init_session
scoped_session.__call__ = _get_session
sqlalchemy.event.listen(sqlalchemy.Pool, "checkout", _check_out)
sqlalchemy.event.listen(sqlalchemy.Pool, "checkin", _check_in)
sqlalchemy.event.listen(Session, "after_transaction_create", _note_session_scopes)
sqlalchemy.event.listen(Session, "after_attach", _note_session_scopes)
sqlalchemy.event.listen(Session, "after_begin", _pass_on_session_scopes, insert=True)  # the program's listeners may send statements
sqlalchemy.event.listen(Session, "after_begin", _pass_on_origin, insert=True)
