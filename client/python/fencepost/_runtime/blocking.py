"""The Driver of the blocking API. A Driver is the object through which the client waits and starts background work.

It waits by blocking the thread, and runs background work in new threads. Its coroutines never suspend, so they need no
event loop."""

import contextlib
import contextvars
import queue
import socket
import threading
import time
from collections.abc import Coroutine, Sequence
from typing import Any, cast

from .driver import Alarm, Job, Work, poll


def run[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine that never suspends, and returns its result."""
    try:
        coroutine.send(None)
    except StopIteration as done:
        return cast(T, done.value)
    raise AssertionError("a blocking call has suspended")


class Blocking:
    def scope(self) -> object:
        """Returns the event loop to which spawned work would belong. This driver has none."""
        return None

    async def wait(self, descriptors: Sequence[int], write: bool, seconds: float) -> bool:
        """Waits until a socket is readable or, with write, writable. Returns False if `seconds` pass first."""
        return poll(descriptors, write, seconds)

    async def resolve(self, host: str, port: int) -> Sequence[tuple[Any, ...]]:
        return socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251 - there is no event loop

    async def pace(self, urgent: bool) -> None:
        # The asyncio driver spreads out bursts of requests here. Threads need no such help, because the operating system
        # shares the processor among them.
        pass

    def alarm(self) -> Alarm:
        return _Alarm()

    def spawn(self, work: Work[None], name: str) -> Job | None:
        """Runs work, a coroutine function, in a new thread. Returns None if no thread can be started."""
        thread = _Thread(target=lambda: run(work()), name=name, daemon=True, context=contextvars.Context())
        try:
            thread.start()
        except RuntimeError:  # no more threads can be started, or the interpreter is exiting
            return None
        return thread

    async def finish[T](self, work: Work[T]) -> T:
        """Runs work. The asyncio driver shields it from cancellation here, but a thread can't be cancelled."""
        return await work()

    async def close(self) -> None:
        pass  # the threads stop by themselves


class _Thread(threading.Thread):
    """A thread with the methods of Job: the handle for background work that spawn returns."""

    def running(self) -> bool:
        return self.is_alive()

    async def wait(self, seconds: float) -> None:
        self.join(seconds)


class _Alarm:
    """Wakes a waiting thread. If nobody waits when ring is called, the next wait returns immediately.

    It uses a SimpleQueue, which, unlike threading.Event, is safe to use in a signal handler."""

    def __init__(self) -> None:
        self._rings: queue.SimpleQueue[None] = queue.SimpleQueue()

    def ring(self) -> None:
        if self._rings.empty():
            self._rings.put(None)

    async def wait(self, seconds: float) -> None:
        with contextlib.suppress(queue.Empty):
            self._rings.get(timeout=seconds)
