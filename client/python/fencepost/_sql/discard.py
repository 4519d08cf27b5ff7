"""Tracks the database connections that must be closed instead of reused.

A job can change its connection's session on the server, for example with SET or an advisory lock, and undo that before it ends.
If the fence refuses the job's statements, it also refuses that clean-up. The connection's next user would inherit the change.

- A scope is one `fenced` block: see Scope in scope.py. Each has its own UsedConnections.
- A connection is "used" once a scope has sent a statement on it that may change the session. sessiontext.py tells which statements do.
- A used connection is "tainted" once the fence refuses a statement of that scope, even if the block has ended by then. It stays tainted.

fence.py adds the used connections, and Scope.note_refusal taints them. This module closes nothing.
The adapters, django.py and sqlalchemy.py, ask is_tainted and close such a connection. fence.py asks too, before it resumes work on one.
A connection here is the driver's own object, not the ORM's wrapper. The references are weak, so they keep no connection alive.
"""

import weakref

# The drivers' connections, by id. Unlike a WeakSet, such a dictionary can be listed while other threads add to it.
_tainted: weakref.WeakValueDictionary[int, object] = weakref.WeakValueDictionary()


def is_tainted(connection: object) -> bool:
    return id(connection) in _tainted


class UsedConnections:
    """The drivers' connections on which one scope may have left settings or locks."""

    def __init__(self) -> None:
        self.tainted = False  # True once taint has marked at least one connection
        self._used: weakref.WeakValueDictionary[int, object] = weakref.WeakValueDictionary()

    def __contains__(self, connection: object) -> bool:
        return id(connection) in self._used

    def add(self, connection: object) -> None:
        self._used[id(connection)] = connection

    def taint(self) -> None:
        for reference in self._used.valuerefs():
            connection = reference()
            if connection is not None:
                self.tainted = True
                _tainted[id(connection)] = connection
