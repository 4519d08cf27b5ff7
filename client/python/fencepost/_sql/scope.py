"""Tracks which `fenced` blocks apply to the running code. A Scope stands for one such block.

A scope reaches code in three ways:

- through a context variable, which asyncio tasks inherit, and threads don't;
- "carried" by a SQLAlchemy session or connection that was created or checked out in the block;
- for a block with all_threads=True, through the global _shared.

A scope stays attached after its block has ended, so that the statements of leftover work are refused. `key` always
identifies a database. A "tainted" connection may have settings or locks that a refused job could not undo (discard.py)."""

import contextlib
import contextvars
import os
from collections.abc import Callable, Hashable, Iterator
from typing import Protocol

from .._errors import GuardSetupError, StaleToken, log
from .._lease.grant import Grant
from .discard import UsedConnections
from .guard import Guard
from .link import Link
from .refusal import is_from_driver, refusal


class Database(Protocol):
    """What an ORM's adapter provides for one database. The links that it yields go straight to the driver, so their
    statements are not fenced."""

    key: Hashable  # identifies the database: equal for all ORM objects that share their connections
    asyncio_only: bool  # the database can be used only with `async with`

    def connect(self) -> contextlib.AbstractContextManager[Link]:
        """Yields a connection like those of the job, which is not in any of the job's transactions."""

    def connect_apart(self) -> contextlib.AbstractContextManager[Link]:
        """Yields a new connection outside the pool, so it never waits for the pool to have a free one."""

    def close_tainted(self) -> None:
        """Closes the tainted connections that are idle. The adapter closes the others before they are reused."""

    async def run_blocking[T](self, function: Callable[[], T]) -> T:
        """Calls a function that uses links, without blocking the event loop."""


def unsupported(vendor: str) -> ValueError:
    return ValueError(
        f"fenced supports PostgreSQL, MariaDB and MySQL, not {vendor}. "
        "In a test, switch the fence off with pytest's marker fencepost_unfenced, or with fencepost.testing.without_fence()"
    )


class Scope:
    """One `fenced` block. The tasks, sessions and connections that began inside the block keep its Scope, which refuses
    them after the block."""

    def __init__(self, database: Database, grant: Grant, guard: Guard) -> None:
        self.database = database
        self.grant = grant  # the client's record of the lease; its loss() returns the error once the lease is lost
        self.guard = guard  # calls the SQL guard with the lease's token
        self.connections = UsedConnections()  # the connections whose database sessions the job may have changed
        self.ended = False  # the block has ended
        self.stale = False  # the guard has refused the token as stale
        self.carried = False  # a session or a connection has this scope, and can carry it to other contexts
        self.left_elsewhere = False  # the block was left in a different contextvars context, which had not entered it

    def check(self) -> None:
        """Raises if the lease is lost, or the block has ended."""
        if lost := self.grant.loss():
            raise lost
        if self.ended:
            raise RuntimeError(
                f"this task, session, connection or transaction began in a fenced block of lease {self.grant.name}, which has ended: "
                "finish the work inside the block"
            )

    def refused(self, error: BaseException) -> StaleToken | GuardSetupError | None:
        """Returns the guard's refusal that has caused error, or None, and records it. A stale token marks the lease as
        lost."""
        refused = refusal_of(self.grant, error)
        if isinstance(refused, StaleToken):
            self.stale = True
        if refused:
            self.note_refusal()
        return refused

    def note_refusal(self) -> None:
        """Taints the connections whose database sessions the job may have changed, because the refused statement may
        have been the job's clean-up.

        The first time, it logs a warning and, if the block has already ended, closes those that are idle."""
        if self.grant.pid != os.getpid():  # a forked child must leave its parent's connections alone
            return
        is_first = not self.connections.tainted
        self.connections.taint()
        if not is_first or not self.connections.tainted:  # go on only if this call has tainted the first connection
            return
        log.warning("the refused job of lease %s may have changed its database sessions, so they are closed, with all their settings", self.grant.name)
        if self.ended:
            self.close_connections()

    def close_connections(self) -> None:
        """Closes the tainted connections that are idle. A database error is only logged."""
        try:
            run_unfenced(self.database.close_tainted)
        except Exception as error:
            if not is_from_driver(error) and not isinstance(error, OSError):
                raise
            log.info("closing the connections of lease %s failed, so they are closed at their next use: %s", self.grant.name, error)


class AllThreadsScope(Scope):
    """The scope of a block with all_threads=True.

    The job's threads can't be told from other threads. So if some of them may still be running after the block, the
    fence stays "closed": this scope goes on refusing all threads, until reset_fence is called."""

    def __init__(self, database: Database, grant: Grant, guard: Guard) -> None:
        super().__init__(database, grant, guard)
        self.unfinished = "has not finished"  # why the job's threads may still be running; "" after a clean end

    def applies(self) -> bool:
        """Reports whether this scope still applies to all threads: its block is running, or has left the fence closed.

        A loss of the lease closes the fence even after a clean end of the block, because the client may learn of the
        loss only at the release."""
        return self in _shared and (bool(self.unfinished) or self.grant.was_lost())

    def check(self) -> None:
        # Unless the block has ended and left the fence closed, this is an ordinary scope.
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
    """Returns the refusal that has caused the error of a guard call, or None. If the token is stale, it marks the grant
    as lost."""
    refused = refusal(error)
    if isinstance(refused, StaleToken):
        grant.lose(str(refused), StaleToken)
    return refused


# The scopes that the running code has entered, outermost first. A task inherits them from its creator, but a thread
# doesn't.
_entered: contextvars.ContextVar[tuple[Scope, ...]] = contextvars.ContextVar("fencepost.scopes", default=())
_in_unfenced: contextvars.ContextVar[bool] = contextvars.ContextVar("fencepost.unfenced", default=False)  # inside unfenced()

# The scopes with all_threads that apply, or that will apply again if their lease turns out to be lost. The dict serves
# as a set. A forked child inherits these scopes, and they refuse its statements.
_shared: dict[AllThreadsScope, None] = {}


def enter(scope: Scope) -> None:
    """Makes a scope apply to the running code. For a scope with all_threads, it also drops those in _shared that are no
    longer needed."""
    _entered.set((*_entered.get(), scope))
    if isinstance(scope, AllThreadsScope):
        _shared[scope] = None
        for other in _shared.copy():
            # A scope that doesn't apply now is kept in case its lease is still lost later. That no longer matters once
            # the lease has ended, or a new block has taken over its database.
            if not other.applies() and (other.grant.ended or other.database.key == scope.database.key):
                forget(other)


def forget(scope: AllThreadsScope) -> None:
    """Stops applying a scope to all threads. Tasks, sessions and connections that began in it are still refused."""
    _shared.pop(scope, None)


def leave(scope: Scope) -> None:
    """Marks a scope as ended, and removes it from the current context. It is safe to call again."""
    if not scope.ended:
        scope.left_elsewhere = scope not in _entered.get()
    scope.ended = True
    _entered.set(tuple(other for other in _entered.get() if other is not scope))


def entered() -> tuple[Scope, ...]:
    """Returns the scopes that the running code is in, on any database, including those with all_threads."""
    if not _shared or _in_unfenced.get():
        return _entered.get()
    shared = tuple(scope for scope in _shared.copy() if scope.applies())
    return tuple(dict.fromkeys(_entered.get() + shared))


def in_context(key: Hashable) -> tuple[Scope, ...]:
    """Returns the scopes on a database that the running code has entered itself, or has inherited with its context."""
    scopes = _entered.get()
    if len(scopes) > 1 or scopes and scopes[0].database.key != key:  # this runs for every statement, so filter only if needed
        return tuple(scope for scope in scopes if scope.database.key == key)
    return scopes


def of_all_threads(key: Hashable) -> AllThreadsScope | None:
    """Returns the scope with all_threads that applies to a database, or None."""
    for scope in _shared.copy():
        if scope.database.key == key and scope.applies():
            return scope
    return None


def current(key: Hashable, inherited: tuple[Scope, ...] = ()) -> tuple[Scope, ...]:
    """Returns all scopes that apply to the running code on a database.

    inherited are the scopes that the connection carries from its checkout and its session. Inside unfenced(), they and
    a scope with all_threads are ignored."""
    scopes = in_context(key)
    if shared := of_all_threads(key):
        inherited = (*inherited, shared)
    # Nothing is to be added if there are no inherited scopes, or no different ones, or if they are to be ignored.
    if not inherited or inherited == scopes or _in_unfenced.get():
        return scopes
    return tuple(dict.fromkeys(inherited + scopes))


def is_unfenced() -> bool:
    """Reports whether the running code is inside unfenced(), and has entered no new block there."""
    return _in_unfenced.get() and not _entered.get()


def run_unfenced[T](function: Callable[[], T]) -> T:
    """Calls function outside all scopes. It uses a copy of the context, so that no exception can leave the caller
    unfenced."""
    context = contextvars.copy_context()
    context.run(_entered.set, ())
    context.run(_in_unfenced.set, True)
    return context.run(function)


@contextlib.contextmanager
def unfenced() -> Iterator[None]:
    """Turns off all enclosing fenced blocks, for statements that can't run in a transaction, such as VACUUM.

    A transaction that is already open stays fenced. Use it with a plain `with`, even in a coroutine."""
    entered = _entered.set(())
    in_unfenced = _in_unfenced.set(True)
    try:
        yield
    finally:
        _in_unfenced.reset(in_unfenced)
        _entered.reset(entered)
