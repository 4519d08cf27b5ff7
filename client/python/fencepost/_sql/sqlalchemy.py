"""The adapter for SQLAlchemy. Importing this module installs its hooks, which ignore engines that were never fenced.

SQLAlchemy's engine events are not enough: they can't surround a statement, and never see the cursors of raw_connection.
So this file replaces methods of the "proxy", the pool's wrapper for a checked-out connection, from which every cursor,
commit and rollback comes. Each proxy gets a Fence (fence.py). It also wraps the creation of sessions, and otherwise
uses public events.

A "scope" stands for one `fenced` block (scope.py). A connection carries the scopes in which it was checked out, and a
session those in which it was created (its "origin"). So both stay fenced in other threads. The adapter stores such
state on SQLAlchemy's objects, in attributes named _fencepost*. A "tainted" connection must not be reused (discard.py).

The Fence's methods that this file uses: applies() reports whether a block covers the next statement. failure() returns
the error with which the fence has rolled the transaction back, or None. note_unfenced_use(caller()) records that this
task or thread uses the connection outside any block, so that its open transaction can't be guarded later.
in_turn(f, ...) calls f, and in auto-commit mode holds the connection's lock meanwhile."""

import asyncio
import contextlib
import functools
import weakref
from collections.abc import Callable, Hashable, Iterator
from typing import Any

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

_Proxy = sqlalchemy.pool._ConnectionFairy

# The methods of the drivers' connections that would bypass the fence, each with the text of its error.
_UNFENCEABLE = {
    "tpc_begin": "a two-phase transaction: a new holder could not end it once it is prepared",
    "transaction": "the driver's transaction block: use commit and rollback, or SQLAlchemy's begin",
    "query": "the driver's method query: use a cursor",
    "run": "the driver's method run: use a cursor",
}
# The methods of MySQL's connections that describe the last statement, which may be the fence's and not the job's.
_DIAGNOSTICS = "insert_id", "affected_rows", "show_warnings", "warning_count"

# The engines that have been fenced. An engine is identified by its dialect object, which it shares with the copies that
# execution_options makes, and keeps after dispose.
_fenced_dialects: weakref.WeakSet[Any] = weakref.WeakSet()


class EngineDatabase:
    """Gives `fenced` connections to an Engine or an AsyncEngine. It implements Database (scope.py)."""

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
            if not isinstance(pool, sqlalchemy.QueuePool) or pool.checkedout():  # a connection may already be in use
                _watch_for_earlier_transactions()

    def connect(self) -> contextlib.AbstractContextManager[Link]:
        """Yields a link to an idle connection of the pool, or to a new one."""
        pool = self._engine.pool
        if isinstance(pool, sqlalchemy.QueuePool) and pool.checkedin():
            return _link_from(pool)
        return self.connect_apart()  # none is idle, and waiting could deadlock: the caller may hold the last one

    @contextlib.contextmanager
    def connect_apart(self) -> Iterator[Link]:
        """Yields a link to a new connection, from a temporary copy of the pool."""
        pool = self._engine.pool.recreate()
        try:
            with _link_from(pool) as link:
                yield link
        finally:
            pool.dispose()

    def close_tainted(self) -> None:
        """Checks out all idle connections and returns them, which makes _check_out replace the tainted ones.

        It can't just close them, because only a checkout keeps other threads away from an idle connection."""
        pool = self._engine.pool
        if not isinstance(pool, sqlalchemy.QueuePool):
            return
        with contextlib.suppress(sqlalchemy.exc.TimeoutError), contextlib.ExitStack() as taken:
            for _ in range(pool.checkedin()):
                if pool.checkedin():  # another thread may have taken the rest meanwhile
                    taken.callback(pool.connect().close)

    async def run_blocking[T](self, function: Callable[[], T]) -> T:
        if not self.asyncio_only:
            return await asyncio.to_thread(function)
        result: T = await sqlalchemy.util.greenlet_spawn(function)
        return result


@contextlib.contextmanager
def _link_from(pool: Any) -> Iterator[Link]:
    """Checks a connection out of the pool, and yields its link. A driver's error is raised as SQLAlchemy's DBAPIError."""
    error_type = pool._dialect.loaded_dbapi.Error
    try:
        with contextlib.closing(pool.connect()) as proxy:
            link = _link(proxy)
            try:
                yield link
            except BaseException as error:
                # Don't reuse a connection after an interrupt or a cancellation, or if it is closed or lost.
                if not isinstance(error, Exception) or link.abandoned or link.was_disconnected_by(error):
                    proxy.invalidate()
                raise
    except error_type as error:
        # The two Nones stand for the statement and its parameters.
        raise sqlalchemy.exc.DBAPIError.instance(None, None, error, error_type, dialect=pool._dialect) from error


def _link(proxy: Any) -> Link:
    dialect = proxy._pool._dialect
    # The third argument says whether the database is MySQL.
    return Link(proxy.dbapi_connection, dialect.get_driver_connection(proxy.dbapi_connection), dialect.name != "postgresql", dialect.paramstyle)


class _ProxyFence(Fence):
    """The Fence of one checkout. Its `handle` is the proxy, `_key` the engine's dialect, and `_inherited` the scopes of
    the checkout."""

    session: weakref.ref[Any] | None = None  # the last session that has begun a transaction on this connection
    session_checked_out = False  # that session has checked the connection out itself, and was not given it

    def scopes(self) -> tuple[Scope, ...]:
        """Adds the scopes that the connection's session carries to those of the context and of the checkout."""
        session = self.session() if self.session else None
        origin = _origin_of(session)
        # There is nothing to add unless a session with other scopes than the checkout's is in a transaction here.
        if session is None or origin is None or origin.scopes == self._inherited or not session.in_transaction():
            return super().scopes()
        return _scope.current(self._key, self._inherited + origin.scopes_on(self._key))

    def _active_session(self) -> Any:
        session = self.session() if self.session else None
        return session if session is not None and session.in_transaction() else None

    def _is_implicit(self) -> bool:
        """Reports whether a job's session has begun the transaction by itself (autobegin), as it does to load an
        attribute."""
        session = self._active_session()
        # Only a session that was used inside a block qualifies. In another one, a worker thread may have begun the
        # transaction for a request that continues elsewhere.
        if not getattr(session, "_fencepost_of_job", False):
            return False
        return self.session_checked_out and session.get_transaction().origin is SessionTransactionOrigin.AUTOBEGIN

    def _may_suspend(self) -> bool:
        """Reports whether the fence may roll back a transaction that has only read. With a session, that needs an
        implicit transaction without pending changes."""
        session = self._active_session()
        return session is None or self._is_implicit() and not (session.new or session.dirty or session.deleted)

    def _expire_loaded(self) -> None:
        """Makes the session reload the objects that it loaded in a suspended transaction, as it would after a commit."""
        session = self._active_session()
        if session is not None and session.expire_on_commit and self._may_suspend():
            session.expire_all()

    def _check_out_again(self) -> None:
        """Called when a suspended transaction is dropped. If only an implicit transaction has kept the connection out
        of the pool, the connection gets the caller's scopes, as in a new checkout."""
        if self._is_implicit():
            self._inherited = _scope.current(self._key)

    def _is_attached(self, handle: Any) -> bool:
        """Reports whether the proxy still uses this fence's connection."""
        return handle.dbapi_connection is self.link.dbapi

    def _discard(self, handle: Any) -> None:
        """Keeps the pool from reusing a connection that the fence has closed or found dead."""
        if self._is_attached(handle):
            handle.invalidate(soft=True)  # soft: the Connection keeps its proxy, and the pool reconnects afterwards


def _fence_of(proxy: Any) -> _ProxyFence | None:
    """Returns the proxy's Fence, which it creates on first use. Returns None if the proxy has no connection, or its
    engine was never fenced."""
    if proxy.dbapi_connection is None or proxy._pool._dialect not in _fenced_dialects:
        return None
    fence: _ProxyFence | None = vars(proxy).get("_fencepost")
    if fence is None or fence.link.dbapi is not proxy.dbapi_connection:  # a checkout replaces a connection that fails its ping
        inherited = vars(proxy).get("_fencepost_scopes", ())
        fence = proxy._fencepost = _ProxyFence(proxy._pool._dialect, proxy, _link(proxy), inherited)
    return fence


@functools.cache
def _watch_for_earlier_transactions() -> None:
    """Installs listeners, once, for connections that were checked out before their engine was first fenced.

    Such a connection may be in a transaction that the fence has not seen. Its next event tells: "begin" means that no
    transaction was open, and a statement or a commit means that one was. The listeners are on the class Engine, because
    the connection may belong to any copy of the engine."""
    sqlalchemy.event.listen(sqlalchemy.Engine, "begin", _note_begin)
    sqlalchemy.event.listen(sqlalchemy.Engine, "before_cursor_execute", _note_earlier_transaction)
    sqlalchemy.event.listen(sqlalchemy.Engine, "commit", _note_earlier_transaction)


def _mark_as_seen(connection: Any) -> bool:
    """Marks a connection that was checked out before its engine was first fenced. Returns True only at the first event
    of such a connection."""
    if connection.dialect not in _fenced_dialects or connection.invalidated:
        return False
    proxy = connection.connection
    if not isinstance(proxy, _Proxy) or "_fencepost_scopes" in vars(proxy):  # set by _check_out, or by an earlier call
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
    """Adds the caller's scopes to the session's origin, and drops those that have ended."""
    origin = _origin_of(session)
    earlier = origin.scopes if origin else ()
    scopes = tuple(scope for scope in dict.fromkeys(earlier + _scope.entered()) if not scope.ended)
    if scopes == earlier:
        return
    session._fencepost_origin = Origin(scopes)
    for scope in scopes:
        scope.carried = True


def _pass_on_origin(session: Any, _: object, connection: Any) -> None:
    """Listens for after_begin. It tells the connection's Fence which session is using it, so that the session's scopes
    apply there."""
    fence = _fence_of(connection.connection)
    if fence is None:
        return
    # The session has checked the connection out itself if no session has used it yet, and this one is not bound to it.
    is_new_checkout = fence.session is None and session.bind is not connection
    fence.session = weakref.ref(session)
    fence.session_checked_out = is_new_checkout
    if is_new_checkout and _origin_of(session) and fence.scopes():
        # Only event listeners can have sent statements since the checkout, so the transaction can still be guarded.
        fence.forget_unfenced_use()


def _note_session_scopes(session: Any, _: object) -> None:
    """Records the caller's scopes on the session's transaction, when that begins or an object is added.

    A session keeps its changes in memory until it flushes, which may be after the block. The recorded scopes let the
    fence refuse them then."""
    scopes = _scope.entered()
    transaction = session.get_transaction() if scopes else None
    if transaction is not None:
        session._fencepost_of_job = True  # the session has been used inside a block
        transaction._fencepost_scopes = tuple(dict.fromkeys(getattr(transaction, "_fencepost_scopes", ()) + scopes))


def _pass_on_session_scopes(session: Any, transaction: Any, connection: Any) -> None:
    """Listens for after_begin. It passes the scopes that _note_session_scopes has recorded to the connection's Fence."""
    scopes = getattr(transaction, "_fencepost_scopes", ())
    if scopes and (fence := _fence_of(connection.connection)):
        fence.note_earlier_begin(scopes)


_original_cursor = _Proxy.cursor
_original_getattr = _Proxy.__getattr__
_original_init_session = Session.__init__
_original_get_session = scoped_session.__call__


@functools.wraps(_original_init_session)
def _init_session(session: Any, /, *arguments: Any, **options: Any) -> None:
    """Replaces Session.__init__, because SQLAlchemy has no event for a new session. An AsyncSession creates a Session
    too."""
    _original_init_session(session, *arguments, **options)
    _note_origin(session)


@functools.wraps(_original_get_session)
def _get_session(registry: Any, /, **options: Any) -> Any:
    """Replaces scoped_session.__call__. The caller can't tell whether that creates a session or reuses one, so both
    count as new."""
    session = _original_get_session(registry, **options)
    _note_origin(session)
    return session


def _check_out(_: object, entry: Any, proxy: Any) -> None:
    """Listens for the pool's checkouts. It rejects a tainted connection, and records the caller's scopes on the proxy."""
    dialect = proxy._pool._dialect
    if dialect not in _fenced_dialects:
        return
    if is_tainted(entry.driver_connection):
        # This error makes the pool reconnect.
        raise sqlalchemy.exc.DisconnectionError("fencepost has refused a job that used this connection")
    proxy._fencepost_scopes = _scope.current(dialect)
    for scope in proxy._fencepost_scopes:
        scope.carried = True


def _check_in(_: object, entry: Any) -> None:
    """Listens for returns to the pool, and closes a tainted connection."""
    if not is_tainted(entry.driver_connection):
        return
    try:
        entry.invalidate()
    # Raising the cancellation here would make the pool lose this entry for good. So cancel the task again, to take
    # effect later.
    except asyncio.CancelledError:
        task = asyncio.current_task()
        assert task
        task.uncancel()
        task.cancel()


def _cursor(proxy: Any, *arguments: Any, **options: Any) -> Any:
    """Replaces the proxy's cursor method. It also wraps an unfenced cursor while the transaction has only read, to
    notice its first write, and inside unfenced(), because the cursor may outlive that block."""
    fence = _fence_of(proxy)
    if fence is None:
        return _original_cursor(proxy, *arguments, **options)
    applies = fence.applies()
    try:
        # After the fence has rolled back, the connection may be closed. NoCursor is a substitute that needs none.
        cursor = NoCursor() if applies and fence.failure() else _original_cursor(proxy, *arguments, **options)
    except Exception as error:
        fence.explain(error)  # adds a reason, or raises StaleToken, if the guard has ended the database session
        raise
    if not applies:
        fence.note_unfenced_use(caller())
    return fence_cursor(cursor, fence, proxy) if applies or fence.has_only_read() or _scope.is_unfenced() else cursor


def _getattr(proxy: Any, name: str) -> Any:
    """Replaces the proxy's __getattr__, which forwards everything except `cursor` to the driver's connection.

    It routes commit, rollback and execute through the fence, and refuses the methods that would bypass the fence."""
    attribute = _original_getattr(proxy, name)
    fence = _fence_of(proxy) if name in ("commit", "rollback", "execute", *_UNFENCEABLE, *_DIAGNOSTICS) else None
    if fence is None:
        return attribute
    if name == "commit":
        return functools.partial(fence.in_turn, fence.commit, attribute)
    if name == "rollback":
        return functools.partial(fence.in_turn, fence.roll_back, attribute)
    if not fence.applies():
        fence.note_more_than_reading()  # the method may write, unseen by the fence
        return attribute
    if name in _DIAGNOSTICS:
        outlasts_commit = name == "show_warnings" and proxy._pool._dialect.is_mariadb
        # sent_last means that the fence's own COMMIT or ROLLBACK has followed the job's last statement.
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
# insert=True puts these two before the program's own listeners, which may send statements.
sqlalchemy.event.listen(Session, "after_begin", _pass_on_session_scopes, insert=True)
sqlalchemy.event.listen(Session, "after_begin", _pass_on_origin, insert=True)
