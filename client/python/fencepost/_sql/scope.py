"""The fenced blocks that the running code is in."""

from __future__ import annotations

import contextlib
import contextvars
from collections.abc import Callable, Hashable, Iterator
from typing import Protocol, TypeVar

from .._errors import GuardSetupError, StaleToken
from .._lease.grant import Grant
from .guard import Guard
from .link import Link
from .refusal import refusal

T = TypeVar("T")


class Database(Protocol):
    """What an ORM's adapter provides. Its links are the driver's, so their statements are not fenced."""

    key: Hashable  # is equal for all handles that share their connections
    asyncio_only: bool

    def connect(self) -> contextlib.AbstractContextManager[Link]:
        """A connection like the job's, which is in none of the job's transactions."""

    def connect_apart(self) -> contextlib.AbstractContextManager[Link]:
        """A new connection, for which nobody has to return one to the pool."""

    async def run_blocking(self, function: Callable[[], T]) -> T:
        """Calls a function that uses links, without blocking the event loop."""


class Scope:
    """One fenced block. It outlives the block in the tasks and connections that began inside it, and refuses them."""

    def __init__(self, database: Database, grant: Grant, guard: Guard) -> None:
        self.database = database
        self.grant = grant
        self.guard = guard
        self.ended = False
        self.stale = False  # the guard has refused the token

    def check(self) -> None:
        if lost := self.grant.loss():
            raise lost
        if self.ended:
            raise RuntimeError(
                f"this task, connection or transaction began in a fenced block of lease {self.grant.name}, which has ended: finish the work inside the block"
            )

    def refused(self, error: BaseException) -> StaleToken | GuardSetupError | None:
        """The refusal behind an error of this scope's guard. A stale token ends the lease."""
        refused = refusal_of(self.grant, error)
        if isinstance(refused, StaleToken):
            self.stale = True
        return refused


def refusal_of(grant: Grant, error: BaseException) -> StaleToken | GuardSetupError | None:
    """The refusal behind an error of a guard call with this grant's token. A stale token ends the lease."""
    refused = refusal(error)
    if isinstance(refused, StaleToken):
        grant.lose(str(refused), StaleToken)
    return refused


# Outermost first. A task inherits them from the one that started it, and a thread doesn't.
_entered: contextvars.ContextVar[tuple[Scope, ...]] = contextvars.ContextVar("fencepost.scopes", default=())
_in_unfenced: contextvars.ContextVar[bool] = contextvars.ContextVar("fencepost.unfenced", default=False)


def enter(scope: Scope) -> None:
    _entered.set((*_entered.get(), scope))


def leave(scope: Scope) -> None:
    scope.ended = True
    _entered.set(tuple(other for other in _entered.get() if other is not scope))


def entered() -> tuple[Scope, ...]:
    """The scopes that the running code is in, on any database."""
    return _entered.get()


def current(key: Hashable, inherited: tuple[Scope, ...] = ()) -> tuple[Scope, ...]:
    """The scopes that apply to a database here. A connection inherits those in which it was checked out."""
    scopes = _entered.get()
    if len(scopes) > 1 or scopes and scopes[0].database.key != key:  # this runs for every statement
        scopes = tuple(scope for scope in scopes if scope.database.key == key)
    if not inherited or inherited == scopes or _in_unfenced.get():
        return scopes
    return tuple(dict.fromkeys(inherited + scopes))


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
