"""The fenced blocks that the running code is in."""

from __future__ import annotations

import contextlib
import contextvars
import os
from collections.abc import Callable, Hashable, Iterator
from typing import Protocol, TypeVar

from .._errors import GuardSetupError, StaleToken, log
from .._lease.grant import Grant
from .discard import UsedConnections
from .guard import Guard
from .link import Link
from .refusal import is_from_driver, refusal

T = TypeVar("T")


class Database(Protocol):
    """What an ORM's adapter provides. Its links are the driver's, so their statements are not fenced."""

    key: Hashable  # is equal for all handles that share their connections
    asyncio_only: bool

    def connect(self) -> contextlib.AbstractContextManager[Link]:
        """Yields a connection like those of the job, which is not in any of the job's transactions."""

    def connect_apart(self) -> contextlib.AbstractContextManager[Link]:
        """Yields a new connection outside the pool, so it never waits for the pool to have a free one."""

    def close_tainted(self) -> None:
        """Closes the tainted connections that are idle. The adapter closes the others before they are reused."""

    async def run_blocking(self, function: Callable[[], T]) -> T:
        """Calls a function that uses links, without blocking the event loop."""


def unsupported(vendor: str) -> ValueError:
    return ValueError(
        f"fenced supports PostgreSQL, MariaDB and MySQL, not {vendor}. "
        "In a test, switch the fence off with pytest's marker fencepost_unfenced, or with fencepost.testing.without_fence()"
    )


class Scope:
    """One fenced block. It outlives the block in the tasks, sessions and connections that began inside it, and refuses them."""

    def __init__(self, database: Database, grant: Grant, guard: Guard) -> None:
        self.database = database
        self.grant = grant
        self.guard = guard
        self.connections = UsedConnections()
        self.ended = False
        self.stale = False  # the guard has refused the token
        self.carried = False  # a session or a connection can take it to other contexts
        self.left_elsewhere = False  # the block has ended in a context that was not in it

    def check(self) -> None:
        if lost := self.grant.loss():
            raise lost
        if self.ended:
            raise RuntimeError(
                f"this task, session, connection or transaction began in a fenced block of lease {self.grant.name}, which has ended: "
                "finish the work inside the block"
            )

    def refused(self, error: BaseException) -> StaleToken | GuardSetupError | None:
        """The refusal behind an error of this scope's guard. A stale token ends the lease."""
        refused = refusal_of(self.grant, error)
        if isinstance(refused, StaleToken):
            self.stale = True
        if refused:
            self.note_refusal()
        return refused

    def note_refusal(self) -> None:
        """What the fence has refused may have been the job's clean-up."""
        if self.grant.pid != os.getpid():  # a forked child shares its parent's sockets
            return
        is_first = not self.connections.tainted
        self.connections.taint()
        if not is_first or not self.connections.tainted:
            return
        log.warning("the refused job of lease %s may have changed its database sessions, so they are closed, with all their settings", self.grant.name)
        if self.ended:
            self.close_connections()

    def close_connections(self) -> None:
        try:
            run_unfenced(self.database.close_tainted)
        except Exception as error:
            if not is_from_driver(error) and not isinstance(error, OSError):
                raise
            log.info("closing the connections of lease %s failed, so they are closed at their next use: %s", self.grant.name, error)


class AllThreadsScope(Scope):
    """A block with all_threads. Nothing tells the job's threads from others, so if some may be left over, it refuses them all."""

    def __init__(self, database: Database, grant: Grant, guard: Guard) -> None:
        super().__init__(database, grant, guard)
        self.unfinished = "has not finished"  # why the job's threads may be running; empty after a clean end

    def applies(self) -> bool:
        """A loss counts until the lease is released, because the client may learn of it only then."""
        return self in _shared and (bool(self.unfinished) or self.grant.was_lost())

    def check(self) -> None:
        if not self.ended or not self.applies():
            super().check()
            return
        if lost := self.grant.loss():
            raise type(lost)(f"{lost}; {self.why_closed()}")
        raise RuntimeError(self.why_closed())

    def why_closed(self) -> str:
        cause = "has lost its lease" if self.grant.was_lost() else self.unfinished
        return (
            f"the fence is closed, because the job of lease {self.grant.name} with all_threads=True {cause}, and its threads may still be running. "
            "Wait for them, and then call fencepost.reset_fence(database)"
        )


def refusal_of(grant: Grant, error: BaseException) -> StaleToken | GuardSetupError | None:
    """The refusal behind an error of a guard call with this grant's token. A stale token ends the lease."""
    refused = refusal(error)
    if isinstance(refused, StaleToken):
        grant.lose(str(refused), StaleToken)
    return refused


# Outermost first. A task inherits them from the one that started it, and a thread doesn't.
_entered: contextvars.ContextVar[tuple[Scope, ...]] = contextvars.ContextVar("fencepost.scopes", default=())
_in_unfenced: contextvars.ContextVar[bool] = contextvars.ContextVar("fencepost.unfenced", default=False)

# The blocks with all_threads that apply, or still may after a loss. A forked child inherits them, and they refuse it.
_shared: dict[AllThreadsScope, None] = {}


def enter(scope: Scope) -> None:
    _entered.set((*_entered.get(), scope))
    if isinstance(scope, AllThreadsScope):
        _shared[scope] = None
        for other in _shared.copy():
            if not other.applies() and (other.grant.ended or other.database.key == scope.database.key):
                forget(other)


def forget(scope: AllThreadsScope) -> None:
    """Keeps a scope from applying to all threads. What began in it is still refused."""
    _shared.pop(scope, None)


def leave(scope: Scope) -> None:
    if not scope.ended:
        scope.left_elsewhere = scope not in _entered.get()
    scope.ended = True
    _entered.set(tuple(other for other in _entered.get() if other is not scope))


def entered() -> tuple[Scope, ...]:
    """The scopes that the running code is in, on any database."""
    if not _shared or _in_unfenced.get():
        return _entered.get()
    shared = tuple(scope for scope in _shared.copy() if scope.applies())
    return tuple(dict.fromkeys(_entered.get() + shared))


def in_context(key: Hashable) -> tuple[Scope, ...]:
    """The scopes on a database that the running code has entered itself, or has got with its context."""
    scopes = _entered.get()
    if len(scopes) > 1 or scopes and scopes[0].database.key != key:  # this runs for every statement
        return tuple(scope for scope in scopes if scope.database.key == key)
    return scopes


def of_all_threads(key: Hashable) -> AllThreadsScope | None:
    """The scope that fences or refuses all use of a database in this process."""
    for scope in _shared.copy():
        if scope.database.key == key and scope.applies():
            return scope
    return None


def current(key: Hashable, inherited: tuple[Scope, ...] = ()) -> tuple[Scope, ...]:
    """The scopes that apply to a database here. A connection inherits those of its checkout and of its session."""
    scopes = in_context(key)
    if shared := of_all_threads(key):
        inherited = (*inherited, shared)
    if not inherited or inherited == scopes or _in_unfenced.get():
        return scopes
    return tuple(dict.fromkeys(inherited + scopes))


def is_unfenced() -> bool:
    return _in_unfenced.get() and not _entered.get()


def run_unfenced(function: Callable[[], T]) -> T:
    """Uses a copy of the context, so that no exception can leave the caller unfenced."""
    context = contextvars.copy_context()
    context.run(_entered.set, ())
    context.run(_in_unfenced.set, True)
    return context.run(function)


@contextlib.contextmanager
def unfenced() -> Iterator[None]:
    """Suspends all enclosing fenced blocks, for statements that can't run in a transaction, such as VACUUM.

    A transaction that is already open stays fenced. Use it with a plain with, also in a coroutine."""
    entered = _entered.set(())
    in_unfenced = _in_unfenced.set(True)
    try:
        yield
    finally:
        _in_unfenced.reset(in_unfenced)
        _entered.reset(entered)
