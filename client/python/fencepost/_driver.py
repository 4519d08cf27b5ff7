"""What the protocol needs of the outside world. Only the two drivers do I/O."""

from __future__ import annotations

import math
import ssl
import time
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Protocol, TypeVar

T = TypeVar("T")
Work = Callable[[], Coroutine[Any, Any, T]]


class Socket(Protocol):
    """Methods raise socket.timeout after so many seconds, and other failures as OSError."""

    async def start_tls(self, tls: ssl.SSLContext, host: str, seconds: float) -> None: ...

    async def send(self, data: bytes, seconds: float) -> None: ...

    async def receive(self, seconds: float) -> bytes:
        """Returns b"" at the end. A timeout or a cancellation loses no data."""

    def close(self) -> None: ...


class Job(Protocol):
    def running(self) -> bool: ...

    async def wait(self, seconds: float) -> None: ...


class Driver(Protocol):
    async def connect(self, family: int, target: tuple[Any, ...], seconds: float) -> Socket: ...

    async def resolve(self, host: str, port: int) -> Sequence[tuple[Any, ...]]:
        """Returns what socket.getaddrinfo does."""

    async def sleep(self, seconds: float) -> None: ...

    def spawn(self, work: Work[None]) -> Job | None:
        """Starts the work in the background. None: that is not possible now."""

    async def finish(self, work: Work[T]) -> T:
        """Does the work to its end. A cancellation is raised only after that."""


class Background:
    """Work that runs once at a time. It has no lock, which a fork could copy locked."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self._job: Job | None = None
        self._began = -math.inf

    def __reduce__(self) -> tuple[Any, ...]:
        return Background, (self._driver,)  # so that a Client can be passed to another process

    def start(self, work: Work[None], every: float) -> None:
        """Starts the work, unless it runs, or last began less than so many seconds ago."""
        if self.running() or time.monotonic() < self._began + every:
            return
        before, self._began = self._began, time.monotonic()
        if job := self._driver.spawn(work):
            self._job = job
        else:
            self._began = before

    def running(self) -> bool:
        return self._job is not None and self._job.running()

    async def wait(self, seconds: float) -> bool:
        """Waits for the work until so long after it began. False: it was never started."""
        if self._job and self._job.running():
            await self._job.wait(max(0.0, self._began + seconds - time.monotonic()))
        return self._job is not None
