"""The driver that blocks, and uses threads. Its coroutines never suspend, so they need no event loop."""

from __future__ import annotations

import contextlib
import queue
import socket
import threading
import time
from collections.abc import Coroutine, Sequence
from typing import Any, cast

from .driver import Alarm, Job, T, Work, poll


def run(coroutine: Coroutine[Any, Any, T]) -> T:
    try:
        coroutine.send(None)
    except StopIteration as done:
        return cast(T, done.value)
    raise AssertionError("a blocking call has suspended")


class Blocking:
    def scope(self) -> object:
        return None

    async def wait(self, descriptors: Sequence[int], write: bool, seconds: float) -> bool:
        return poll(descriptors, write, seconds)

    async def resolve(self, host: str, port: int) -> Sequence[tuple[Any, ...]]:
        return socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251 - there is no event loop

    async def pace(self, urgent: bool) -> None:
        pass  # the system shares the processor among threads

    def alarm(self) -> Alarm:
        return _Alarm()

    def spawn(self, work: Work[None], name: str) -> Job | None:
        thread = _Thread(target=lambda: run(work()), name=name, daemon=True)
        try:
            thread.start()
        except RuntimeError:  # out of threads, or the interpreter exits
            return None
        return thread

    async def finish(self, work: Work[T]) -> T:
        return await work()

    async def close(self) -> None:
        pass  # the threads end by themselves


class _Thread(threading.Thread):
    def running(self) -> bool:
        return self.is_alive()

    async def wait(self, seconds: float) -> None:
        self.join(seconds)


class _Alarm:
    """Unlike threading.Event, a SimpleQueue is safe in a signal handler."""

    def __init__(self) -> None:
        self._rings: queue.SimpleQueue[None] = queue.SimpleQueue()

    def ring(self) -> None:
        if self._rings.empty():
            self._rings.put(None)

    async def wait(self, seconds: float) -> None:
        with contextlib.suppress(queue.Empty):
            self._rings.get(timeout=seconds)
