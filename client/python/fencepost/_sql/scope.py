"""Tracks which `fenced` blocks apply to the running code. A Scope stands for one such block.

A scope reaches code in three ways:

- through a context variable, which asyncio tasks inherit, and so do threads with -X thread_inherit_context=1;
- "carried" by a SQLAlchemy session or connection that was created or checked out in the block;
- for a block with all_threads=True, through the global _shared.

A scope stays attached after its block has ended, so that the statements of leftover work are refused. `key` always
identifies a database. A "tainted" connection may have settings or locks that a refused job could not undo (discard.py)."""

import contextlib
import contextvars
import os
import sys
import threading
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


class UnfencedBlock:
    """One `unfenced` block. All copies of the context share this object, so they all see the block end."""

    def __init__(self) -> None:
        self.ended = False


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
        self.began_in: tuple[UnfencedBlock, ...] = ()  # the `unfenced` blocks around this one, which don't turn it off

    def check(self) -> None:
        """Raises if the lease is lost, or the block has ended."""
        if lost := self.grant.loss():
            raise type(lost)(f"{lost}{self._advice_for_threads()}")
        if self.ended:
            raise RuntimeError(
                f"this task, session, connection or transaction began in a fenced block of lease {self.grant.name}, which has ended: "
                f"finish the work inside the block{self._advice_for_threads()}"
            )

    def _advice_for_threads(self) -> str:
        """Returns the end of an error message for a thread that may have inherited this scope and outlived it, or "".

        Such a thread may be a pool's worker that now serves the next run. It is refused anyway, because it can't be
        told from leftover work of the ended block, which must not borrow the next run's token."""
        may_inherit = sys.flags.thread_inherit_context and threading.current_thread() is not threading.main_thread()
        if not may_inherit or not self.ended or self not in _entered.get():
            return ""
        return (
            ". With thread_inherit_context, a thread that starts in a fenced block belongs to that block for good. "
            "Make a new pool for each run, or submit work as pool.submit(contextvars.copy_context().run, work)"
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


# The scopes that the running code has entered or inherited, outermost first, even those that `unfenced` has turned off.
_entered: contextvars.ContextVar[tuple[Scope, ...]] = contextvars.ContextVar("fencepost.scopes", default=())
# The `unfenced` blocks that the running code has entered or inherited, outermost first. Some may have ended.
_unfenced: contextvars.ContextVar[tuple[UnfencedBlock, ...]] = contextvars.ContextVar("fencepost.unfenced", default=())

# The scopes with all_threads that apply, or that will apply again if their lease turns out to be lost. The dict serves
# as a set. A forked child inherits these scopes, and they refuse its statements.
_shared: dict[AllThreadsScope, None] = {}


def enter(scope: Scope) -> None:
    """Makes a scope apply to the running code. For a scope with all_threads, it also drops those in _shared that are no
    longer needed."""
    scope.began_in = _open_unfenced_blocks()
    _entered.set((*_without_repeats(_entered.get()), scope))
    if isinstance(scope, AllThreadsScope):
        _shared[scope] = None
        for other in _shared.copy():
            # A scope that doesn't apply now is kept in case its lease is still lost later. That no longer matters once
            # the lease has ended, or a new block has taken over its database.
            if not other.applies() and (other.grant.ended or other.database.key == scope.database.key):
                forget(other)


def _without_repeats(scopes: tuple[Scope, ...]) -> tuple[Scope, ...]:
    """Drops all ended scopes but the innermost on each database, which is enough to refuse the running code.

    Otherwise they would pile up if each run of a job starts the next one as a task."""
    innermost_ended = {scope.database.key: scope for scope in scopes if scope.ended}
    return tuple(scope for scope in scopes if not scope.ended or scope in innermost_ended.values())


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
    if not _shared:
        return _switched_on(_entered.get())
    shared = tuple(scope for scope in _shared.copy() if scope.applies())
    return _switched_on(tuple(dict.fromkeys(_entered.get() + shared)))


def in_context(key: Hashable) -> tuple[Scope, ...]:
    """Returns the scopes on a database that the running code has entered itself, or has inherited with its context."""
    scopes = _switched_on(_entered.get())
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

    inherited are the scopes that the connection carries from its checkout and its session."""
    scopes = in_context(key)
    if shared := of_all_threads(key):
        inherited = (*inherited, shared)
    # Nothing is to be added if there are no inherited scopes, or no different ones.
    if not inherited or inherited == scopes:
        return scopes
    return tuple(dict.fromkeys(_switched_on(inherited) + scopes))


def _open_unfenced_blocks() -> tuple[UnfencedBlock, ...]:
    return tuple(block for block in _unfenced.get() if not block.ended)


def _switched_on(scopes: tuple[Scope, ...]) -> tuple[Scope, ...]:
    """Leaves out the scopes that `unfenced` has turned off for the running code: all that began outside its innermost
    open block."""
    for block in reversed(_unfenced.get()):
        if not block.ended:
            return tuple(scope for scope in scopes if block in scope.began_in)
    return scopes


def is_unfenced() -> bool:
    """Reports whether the running code is inside unfenced(), and in no fenced block that began there."""
    return bool(_open_unfenced_blocks()) and not entered()


def run_unfenced[T](function: Callable[[], T]) -> T:
    """Calls function outside all scopes. It uses a copy of the context, so that no exception can leave the caller
    unfenced."""
    return contextvars.copy_context().run(unfenced()(function))


@contextlib.contextmanager
def unfenced() -> Iterator[None]:
    """Turns off all enclosing fenced blocks, for statements that can't run in a transaction, such as VACUUM.

    Tasks and threads that get a copy of the context in this block are unfenced only until it ends.
    A transaction that is already open stays fenced. Use it with a plain `with`, even in a coroutine."""
    block = UnfencedBlock()
    try:
        _unfenced.set((*_open_unfenced_blocks(), block))
        yield
    finally:
        block.ended = True
