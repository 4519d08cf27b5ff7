"""State that belongs to one process, and tools for code that takes no blocking lock.

A signal handler can use the client in the middle of another call, and a fork can copy a lock while
it is locked. Either would wait for that lock forever, so this package never waits for one."""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import Any, Generic, TypeVar

T = TypeVar("T")


class PerProcess(Generic[T]):
    """A value that is made on first use, and made anew in a forked child or after pickling."""

    def __init__(self, make: Callable[[], T]) -> None:
        self._make = make
        self._values: dict[int, T] = {}

    def __reduce__(self) -> tuple[Any, ...]:
        return PerProcess, (self._make,)

    def get(self) -> T:
        pid = os.getpid()
        if pid not in self._values:
            self._values.setdefault(pid, self._make())
        return self._values[pid]


class First(Generic[T]):
    """Keeps the first value that any thread offers."""

    def __init__(self) -> None:
        self._slot: dict[None, tuple[T]] = {}

    def offer(self, value: T) -> bool:
        """True: this call was the first."""
        mine = (value,)
        return self._slot.setdefault(None, mine) is mine

    @property
    def value(self) -> T | None:
        return self._slot[None][0] if self._slot else None
