"""The connections that must not be reused, because the fence may have refused the clean-up of a job that changed their sessions."""

from __future__ import annotations

import weakref

# The drivers' connections, by id. Unlike a WeakSet, such a dictionary can be listed while other threads add to it.
_tainted: weakref.WeakValueDictionary[int, object] = weakref.WeakValueDictionary()


def is_tainted(connection: object) -> bool:
    return id(connection) in _tainted


class UsedConnections:
    """The drivers' connections on which one scope may have left settings or locks."""

    def __init__(self) -> None:
        self.tainted = False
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
