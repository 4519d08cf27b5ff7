"""A lock for the fence's code when it runs under SQLAlchemy's asyncio layer.

That code has no `await`, but SQLAlchemy runs it inside an asyncio task. A threading lock would not do, because all
tasks of an event loop share one thread."""

import asyncio
from typing import Any


class TaskLock:
    """A reentrant lock between asyncio tasks.

    connection is SQLAlchemy's AdaptedConnection, whose run_async lets code without `await` wait for a coroutine."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._lock = asyncio.Lock()
        self._owner: object = None
        self._depth = 0  # how many times the owning task has entered

    def __enter__(self) -> None:
        task = asyncio.current_task()
        if self._owner is not task:
            self._connection.run_async(lambda _: self._lock.acquire())
            self._owner = task
        self._depth += 1

    def __exit__(self, *error: object) -> None:
        self._depth -= 1
        if self._depth == 0:
            self._owner = None
            self._lock.release()
