"""The state that a Fence (fence.py) keeps about the open transaction of its connection.

A "scope" stands for one `fenced` block, and the "job" is the program's code in that block."""

import asyncio
import dataclasses
import threading
import weakref

from .scope import Scope
from .snapshot import Snapshot


def caller() -> object:
    """Returns the running asyncio task, or the current thread if there is no task."""
    loop = asyncio._get_running_loop()  # unlike get_running_loop, this returns None outside a loop
    return loop and asyncio.current_task(loop) or threading.current_thread()


@dataclasses.dataclass
class Transaction:
    scopes: tuple[Scope, ...]  # the scopes that it is fenced for; empty if it began outside any block
    owner: weakref.ref[object] | None  # the task or thread that began it; None if unknown
    pid: int  # the only process that may end it: a forked child must not
    guarded: bool = False  # the SQL guard has been called in it, and need not be called again
    guarded_at: float | None = None  # when the guard was first called, on the monotonic clock
    # It was already open when the fence first saw it. So the guard may have been called inside a savepoint, and a
    # rollback to that savepoint would undo the call.
    adopted: bool = False
    explicit: bool = False  # the job began it by sending BEGIN in auto-commit mode
    # The fence began it, around one statement in auto-commit mode. This is set before the BEGIN, and cleared after the
    # COMMIT or ROLLBACK.
    ours: bool = False
    only_read: bool = False  # it has only read so far, so a rollback would undo nothing
    # It had only read when a block started or ended, and the fence has rolled it back. The ORM still counts it as open.
    suspended: bool = False
    isolation: str = ""  # the job's last SET TRANSACTION ISOLATION, to repeat if a MySQL transaction is restarted
    # Keeps the guard's query from taking PostgreSQL's snapshot before a LOCK with which the job begins.
    snapshot: Snapshot = dataclasses.field(default_factory=Snapshot)
    # Set once the fence has rolled the transaction back. Later statements and the commit raise this error.
    failure: Exception | None = None

    def is_callers(self, task: object = None) -> bool:
        """Reports whether the running task or thread began this transaction.

        If the running thread works on behalf of an asyncio task, pass that as task, and its transactions count too."""
        owner = self.owner() if self.owner else None
        return owner is not None and (owner is caller() or owner is task)

    def may_go_on(self) -> bool:
        """Reports whether the transaction has not failed, and none of its scopes has ended or lost its lease."""
        return not self.failure and not any(scope.ended or scope.grant.loss() for scope in self.scopes)
