"""Per-process state, and a write-once value. Both work without a lock.

A signal handler can use the client in the middle of another call, and a fork can copy a lock while it is locked. In
both cases the code would wait for that lock forever, so this package never waits for one."""

import os
from collections.abc import Callable
from typing import Any


class PerProcess[T]:
    """Holds a value that make() creates on first use. A forked child, or an unpickled copy, creates its own value."""

    def __init__(self, make: Callable[[], T]) -> None:
        self._make = make
        self._values: dict[int, T] = {}  # by process id

    def __reduce__(self) -> tuple[Any, ...]:
        return PerProcess, (self._make,)

    def get(self) -> T:
        pid = os.getpid()
        if pid not in self._values:
            self._values.setdefault(pid, self._make())
        return self._values[pid]


class First[T]:
    """A write-once value: it keeps the first value that any thread offers. value is None until then."""

    def __init__(self) -> None:
        self._slot: dict[None, tuple[T]] = {}  # empty, or one item under the map key None; a dict, for its setdefault

    def offer(self, value: T) -> bool:
        """Stores value unless one is stored already. Returns whether this call was the first."""
        mine = (value,)  # a new tuple, whose identity tells this call from another with the same value
        return self._slot.setdefault(None, mine) is mine  # setdefault is atomic

    @property
    def value(self) -> T | None:
        return self._slot[None][0] if self._slot else None
