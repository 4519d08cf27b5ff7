"""The Driver interface, through which the client waits and starts background work.

The rest of the client is written as coroutines that wait only by calling a Driver. So the same code serves the blocking
API (blocking.py) and the asyncio API (eventloop.py)."""

import math
import select
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Protocol

from .clock import monotonic

type Work[T] = Callable[[], Coroutine[Any, Any, T]]  # a coroutine function without arguments


class Alarm(Protocol):
    """Wakes one waiting thread or task. wait returns when ring is called, or after `seconds`.

    If ring is called while nobody waits, the next wait returns immediately."""

    def ring(self) -> None: ...

    async def wait(self, seconds: float) -> None: ...


class Job(Protocol):
    """A thread or task that Driver.spawn has started. wait returns when it has finished, or after `seconds`."""

    def running(self) -> bool: ...

    async def wait(self, seconds: float) -> None: ...


class Driver(Protocol):
    def scope(self) -> object:
        """Returns the running event loop, to which newly spawned work would belong. The blocking driver returns None."""

    async def wait(self, descriptors: Sequence[int], write: bool, seconds: float) -> bool:
        """Waits until one of the sockets is readable or, if write is true, writable. Returns False if `seconds` pass
        first."""

    async def resolve(self, host: str, port: int) -> Sequence[tuple[Any, ...]]:
        """Looks the host up in DNS, and returns the result of socket.getaddrinfo."""

    async def sleep(self, seconds: float) -> None: ...

    async def pace(self, urgent: bool) -> None:
        """Called before each attempt of a request. It may wait, to spread out a burst of attempts, which would
        otherwise keep the event loop from reading answers and sending renewals.

        An urgent attempt goes ahead of those that are waiting."""

    def alarm(self) -> Alarm: ...

    def spawn(self, work: Work[None], name: str) -> Job | None:
        """Starts work in a new thread or task with this name. Returns None if none can be started now.

        The work gets an empty contextvars context, because it serves all leases and can outlive the caller's job. In
        that job's context, a log handler that writes to the database would be refused."""

    async def finish[T](self, work: Work[T]) -> T:
        """Runs work to completion. If the calling task is cancelled meanwhile, the cancellation is raised only
        afterwards."""

    async def close(self) -> None:
        """Cancels the tasks that this driver has spawned in the running event loop, and waits for them."""


def poll(descriptors: Sequence[int], write: bool, seconds: float) -> bool:
    """Does what Driver.wait does, by blocking the thread."""
    if not hasattr(select, "poll"):  # Windows
        # The third list watches for errors: Windows reports a failed connect there.
        return any(select.select([] if write else descriptors, descriptors if write else [], descriptors, seconds))
    poller = select.poll()
    for descriptor in descriptors:
        poller.register(descriptor, select.POLLOUT if write else select.POLLIN)
    return bool(poller.poll(seconds * 1000))


class Background:
    """Runs a recurring piece of work in the background, one run at a time.

    It uses no lock, because a fork could copy the lock while it is locked."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self._job: Job | None = None  # the latest run
        self._began = -math.inf  # when the latest run was started

    def __reduce__(self) -> tuple[Any, ...]:
        return Background, (self._driver,)  # pickle without the job, so that a Client can be passed to another process

    def start(self, work: Work[None], every: float) -> bool:
        """Starts work, unless the last run is still running or began less than `every` seconds ago. Returns whether it
        has started it."""
        if self.running() or monotonic() < self._began + every:
            return False
        before, self._began = self._began, monotonic()
        if job := self._driver.spawn(work, "fencepost finds nodes"):  # the string names the thread or task
            self._job = job
        else:
            self._began = before  # nothing was started, so the next call may try again
        return job is not None

    def running(self) -> bool:
        return self._job is not None and self._job.running()

    async def wait(self, seconds: float) -> bool:
        """Waits for the latest run to finish, but only until `seconds` after its start. Returns False if no run was
        ever started."""
        if self._job and self._job.running():
            await self._job.wait(max(0.0, self._began + seconds - monotonic()))
        return self._job is not None
