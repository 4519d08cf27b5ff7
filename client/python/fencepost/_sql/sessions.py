"""The scopes (`fenced` blocks) that a SQLAlchemy session carries with it.

A session that is created in a block stays fenced in any thread or task that uses it. After the block, the fence refuses
leftover work in that session. But a long-lived session that the program simply goes on using must not be refused."""

import threading
import weakref
from collections.abc import Hashable

from . import scope as _scope
from .scope import Scope
from .transaction import caller


class Origin:
    """The scopes, the thread and the task in which a session was created."""

    def __init__(self, scopes: tuple[Scope, ...]) -> None:
        self.scopes = scopes
        self._thread = weakref.ref(threading.current_thread())
        self._caller = weakref.ref(caller())  # the running asyncio task or, without one, the thread

    def scopes_on(self, key: Hashable) -> tuple[Scope, ...]:
        """Returns the session's scopes on the database `key` that apply to the running code. If one has ended, the
        fence refuses the code."""
        return tuple(scope for scope in self.scopes if scope.database.key == key and not self._has_outlived(scope))

    def _has_outlived(self, scope: Scope) -> bool:
        """Reports whether the session has outlived the scope, so that the scope no longer applies to the running code.

        That needs the scope's block to have ended. The running code must also be a later user of the session, and not
        leftover work of the job. Code in another block is a later user, and so is the code that created the session."""
        if not scope.ended:
            return False
        # The running code is in a block on this database. That may also be a leftover task in the ended block, but such
        # a task has the ended scope in its own context, and is refused through that.
        if _scope.in_context(scope.database.key):
            return True
        # The block ended in another context than it began in. A framework that does that runs each step in any worker
        # thread, so the thread doesn't identify the creator.
        if scope.left_elsewhere:
            return False
        # After a lost lease, be strict: only the creating task counts as the creator. Otherwise its thread is enough.
        if scope.grant.was_lost():
            return self._caller() is caller()
        return self._thread() is threading.current_thread()
