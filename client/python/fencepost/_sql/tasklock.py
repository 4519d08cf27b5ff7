"""A lock for the blocking code that SQLAlchemy runs in a task."""

from __future__ import annotations

import asyncio
from typing import Any


class TaskLock:
    """It is reentrant, and waits without blocking the event loop. connection is SQLAlchemy's AdaptedConnection."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._lock = asyncio.Lock()
        self._owner: object = None
        self._depth = 0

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
