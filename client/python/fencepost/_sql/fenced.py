"""`fenced`, the context manager that fences all transactions of a job, and reset_fence.

Entering the block raises the watermarks, which shuts out former holders, and creates a Scope (scope.py). While the
Scope applies, the ORM's adapter passes each statement through a Fence (fence.py), which calls the SQL guard. Leaving
the block ends the Scope, rolls back what the job has left open, and closes "tainted" connections (discard.py).

A connection is tainted if it may have settings or locks that a refused job could not undo. A Grant is the client's
record of a held lease. A Database is an ORM's adapter, and its `key` identifies the database."""

import asyncio
import contextlib
import functools
import re
import sys
import warnings
from collections.abc import Iterator
from types import TracebackType
from typing import Any

from .._client.lease import BaseLease
from .._errors import log
from .._lease.grant import Grant
from . import blocks as _blocks
from . import fence as _fence
from . import scope as _scope
from .guard import Guard, fence_out_former_holders
from .refusal import is_from_driver
from .scope import AllThreadsScope, Database, Scope

# For each ORM, the oldest and the newest release whose private methods the adapters are known to work with.
_KNOWN_RELEASES = {"django": ((4, 1), (6, 1)), "sqlalchemy": ((2, 0), (2, 1))}

switched_off: set[object] = set()  # one item for each active testing.without_fence; empty outside tests


class fenced:
    """Fences every transaction on a database from the beginning of a with block to its end.

        with Lease("payroll") as lease, fenced(lease, engine, "orders"):
            run_payroll()  # raises StaleToken once a newer holder has guarded orders

    database is SQLAlchemy's Engine or AsyncEngine, or Django's connection or its alias. In a coroutine, use async with.
    The resources are those of the SQL guard, usually tables. Without any, it guards "lease:" and the lease's name.

    Tasks that start in the block are fenced too, and are refused after it. Threads are fenced only if they run in a copy
    of the context, or use a SQLAlchemy session or connection that was made in the block. Make a new fenced for each block.

    all_threads=True fences every thread and greenlet, and is for a process that runs one job at a time. No other block on
    the database may overlap it. Wait for the job's threads inside the block. If the lease is lost, the block raises, or another
    thread is in a transaction at its end, then statements and new blocks are refused until you call reset_fence."""

    def __init__(self, lease: BaseLease, database: object, *resources: str, all_threads: bool = False) -> None:
        if not isinstance(lease, BaseLease):
            raise TypeError(f"fenced needs a Lease or an AsyncLease, not {type(lease).__name__}")
        if lease._terms.slots != 1:
            raise ValueError(f"lease {lease.name} has slots, but the SQL guard admits only the newest token: use an exclusive lease")
        for resource in resources:
            if not isinstance(resource, str):
                raise TypeError(f"each resource must be a str, such as a table's name, not {type(resource).__name__}")
            if not resource:
                raise ValueError("a resource must not be empty")
        self._lease = lease
        self._target = database
        self._resources = sorted(set(resources))
        self._all_threads = all_threads
        self._scope: Scope | None = None  # set while the block runs

    def __enter__(self) -> None:
        if self._is_switched_off():
            return
        database = _adapt(self._target)
        if database.asyncio_only:
            raise TypeError("an AsyncEngine needs 'async with fenced(...)'")
        self._check_unused()
        try:
            self._enter(self._start(database, self._check_entry(database), None))  # None: no asyncio task
        except BaseException as error:
            self._leave(self._scope, error)
            raise

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        scope = self._scope
        if scope is None:  # the fence was switched off
            return
        try:
            self._leave(scope, error)
            _clean_up(scope, None)  # None: no asyncio task
        except BaseException as interruption:  # such as an exception from a signal handler: finish the clean-up anyway
            self._leave(scope, interruption)
            _clean_up(scope, None)
            raise
        _report_swallowed(scope, error)
        _warn_if_unreachable(scope, error)

    async def __aenter__(self) -> None:
        if self._is_switched_off():
            return
        database = _adapt(self._target)
        self._check_unused()
        try:
            start = functools.partial(self._start, database, self._check_entry(database), asyncio.current_task())
            self._enter(await database.run_blocking(start))
        except BaseException as error:
            self._leave(self._scope, error)
            raise

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        scope = self._scope
        if scope is None:  # the fence was switched off
            return
        self._leave(scope, error)
        # Clean up only if a transaction is open or a connection is tainted. After GeneratorExit, nothing can be
        # awaited.
        if (_fence.is_in_use(scope) or scope.connections.tainted) and not isinstance(error, GeneratorExit):
            clean_up = asyncio.ensure_future(scope.database.run_blocking(functools.partial(_clean_up, scope, asyncio.current_task())))
            try:
                await asyncio.shield(clean_up)
            # A cancellation, as by the loss of the lease, waits for the clean-up. Only a second one stops it.
            except asyncio.CancelledError:
                await clean_up
                raise
        _report_swallowed(scope, error)
        _warn_if_unreachable(scope, error)

    def _is_switched_off(self) -> bool:
        if not switched_off:
            return False
        self._lease.check()
        log.warning("a test has switched the fence off, so the job of lease %s runs unfenced", self._lease.name)
        return True

    def _check_unused(self) -> None:
        if self._scope:
            raise RuntimeError("this fenced is in use: make a new one for each block")

    def _check_entry(self, database: Database) -> Grant:
        """Registers the block, checks that it may begin, and returns the lease's grant."""
        # This raises if a block with all_threads would overlap another, or has left the fence closed.
        _blocks.admit(self, _blocks.Claim(database.key, self._lease.name, self._all_threads))
        self._lease.check()
        for enclosing in _scope.current(database.key):  # the blocks around this one must not have ended, or lost their lease
            enclosing.check()
        if _fence.has_open_transaction(database.key):
            raise _fence.already_in_transaction()
        assert self._lease._grant  # otherwise _lease.check() would have raised
        return self._lease._grant

    def _start(self, database: Database, grant: Grant, task: object) -> Scope:
        """Raises the watermarks, and returns the new Scope. It blocks. task is the asyncio task that enters the block,
        or None."""
        _fence.suspend_reads(database.key, task)  # rolls back the caller's open reads, so that the job sees current data
        resources = self._resources or [f"lease:{grant.name}"]
        try:
            guard = _scope.run_unfenced(functools.partial(_raise_watermarks, database, grant, resources))
        except Exception as error:
            if refused := _scope.refusal_of(grant, error):  # the SQL guard has refused, as for a stale token
                raise refused from error
            raise
        if self._all_threads:
            return AllThreadsScope(database, grant, guard)
        return Scope(database, grant, guard)

    def _enter(self, scope: Scope) -> None:
        self._scope = scope
        _scope.enter(scope)

    def _leave(self, scope: Scope | None, error: BaseException | None) -> None:
        """Ends the scope, and unregisters the block. error is the exception that ends the block, if any. It is safe to
        call again."""
        self._scope = None
        if scope:
            _scope.leave(scope)
        _blocks.remove(self)
        if isinstance(scope, AllThreadsScope):
            scope.unfinished = _why_unfinished(scope, error)  # anything but "" keeps the fence closed until reset_fence


def _raise_watermarks(database: Database, grant: Grant, resources: list[str]) -> Guard:
    """Raises the resources' watermarks to the grant's token, and returns the Guard for the job's transactions.

    If the connection has died while it was idle, this tries again on a new one, so that the job can still start."""
    link = None
    try:
        with database.connect() as link:
            return fence_out_former_holders(link, resources, grant.name, grant.token)
    except Exception as error:
        if link is None or not is_from_driver(error) or not link.was_disconnected_by(error):
            raise
    with database.connect_apart() as link:  # a new connection, outside the pool
        return fence_out_former_holders(link, resources, grant.name, grant.token)


def _clean_up(scope: Scope, task: object) -> None:
    """Rolls back the transactions that the caller has left open in the scope, and closes the tainted connections."""
    _fence.abort_open_transactions(scope, task)
    if scope.connections.tainted:
        scope.close_connections()


def reset_fence(database: object) -> None:
    """Allows statements and fenced blocks again, after a block with all_threads=True has left the fence closed.

    Call it only once that job's work has ended in all threads. Work that is still running would write unfenced, or with
    the next job's token.

    database is the same as for fenced. If the fence is not closed, this does nothing. While a block with
    all_threads=True is running, it raises RuntimeError."""
    if not switched_off:
        _blocks.reset(_adapt(database).key)


def _why_unfinished(scope: Scope, error: BaseException | None) -> str:
    """Returns why the job's threads may still be running after its block, as part of an error message, or "" if nothing
    suggests that."""
    if error is not None:
        return f"has raised {type(error).__name__}"
    if scope.grant.loss():
        return "has outlasted its lease"
    if _fence.is_in_use_by_others(scope):
        return "has left a transaction open in another thread or task"
    return ""


def _warn_if_unreachable(scope: Scope, error: BaseException | None) -> None:
    """Warns if the block could not fence the job, because a framework ran its start and its end in different
    contextvars contexts.

    That can be detected only at the end of the block."""
    # The job was still fenced if a session or connection carried the scope, or if the scope covered all threads.
    if error is None and scope.left_elsewhere and not scope.carried and not isinstance(scope, AllThreadsScope):
        text = (
            f"the fenced block of lease {scope.grant.name} began and ended in different contexts, so the code in between was not fenced. "
            "In a dependency of FastAPI, use 'async def' and 'async with fenced(...)', or make a SQLAlchemy Session inside the block"
        )
        warnings.warn(text, RuntimeWarning, stacklevel=3)


def _report_swallowed(scope: Scope, error: BaseException | None) -> None:
    """Raises StaleToken if the guard has refused the job, but the block is ending without an error.

    That happens if the job swallows the error of a flush: SQLAlchemy's Session then ends its `begin` block silently."""
    if error is None and scope.stale:
        scope.check()


def _adapt(database: Any) -> Database:
    """Returns the adapter for the user's database argument. It imports only the adapter of the ORM to which the
    argument belongs."""
    if _is_a(database, "sqlalchemy.engine", "Engine") or _is_a(database, "sqlalchemy.ext.asyncio", "AsyncEngine"):
        with _hooking("sqlalchemy"):
            from .sqlalchemy import EngineDatabase
        return EngineDatabase(database)
    if _is_a(database, "django.db.backends.base.base", "BaseDatabaseWrapper") or _is_a(database, "django.utils.connection", "ConnectionProxy"):
        database = database.alias
    if isinstance(database, str) and "django" in sys.modules:
        with _hooking("django"):
            from .django import AliasDatabase
        return AliasDatabase(database)
    raise TypeError(f"fenced needs SQLAlchemy's Engine or AsyncEngine, or Django's connection or its alias, not {type(database).__name__}")


@contextlib.contextmanager
def _hooking(orm: str) -> Iterator[None]:
    """Surrounds the import of an adapter, and checks the ORM's version: an old one raises, and an unknown new one
    warns.

    If the ORM lacks a method that the adapter needs, the import fails. The adapter looks all of them up before it
    replaces any."""
    version = sys.modules[orm].__version__
    release = tuple(int(number) for number in re.findall(r"\d+", version)[:2])
    oldest, newest = _KNOWN_RELEASES[orm]
    known = f"{orm} {oldest[0]}.{oldest[1]} to {newest[0]}.{newest[1]}"
    if release < oldest:
        raise RuntimeError(f"fenced doesn't support {orm} {version}: use {known}")
    try:
        yield
    except (AttributeError, ImportError) as error:
        raise RuntimeError(f"fenced doesn't support {orm} {version} ({error}): upgrade the fencepost package, or use {known}") from error
    if release > newest:
        text = f"fenced knows {known}, and {version} may have new ways to send statements that it doesn't fence: upgrade the fencepost package"
        warnings.warn(text, RuntimeWarning, stacklevel=5)  # points at the user's `with` statement


def _is_a(value: object, module: str, name: str) -> bool:
    """Is like isinstance for the class module.name, but doesn't import the module. If it is not imported, the result is
    False."""
    return isinstance(value, getattr(sys.modules.get(module), name, ()))
