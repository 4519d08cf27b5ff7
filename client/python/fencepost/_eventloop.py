"""The driver for asyncio. It avoids asyncio.wait_for, which can swallow a cancellation before Python 3.12."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import socket
import ssl
import threading
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, cast

from ._driver import Job, Socket, T, Work

_BUFFER_BYTES = 1 << 18  # of unread data, above which a connection is not read


class EventLoop:
    def __init__(self) -> None:
        self._tasks: set[asyncio.Task[None]] = set()
        self._finishing: set[asyncio.Task[Any]] = set()

    async def connect(self, family: int, target: tuple[Any, ...], seconds: float) -> Socket:
        sock = _Socket()
        host = f"{target[0]}%{target[3]}" if family == socket.AF_INET6 and target[3] else target[0]
        try:
            await _within(seconds, asyncio.get_running_loop().create_connection(lambda: sock, host, target[1], family=family))
        except BaseException:
            sock.close()
            raise
        return sock

    async def resolve(self, host: str, port: int) -> Sequence[tuple[Any, ...]]:
        """The system's resolver only blocks. In the loop's executor, it would queue behind the
        program's work, and a silent name server would delay the program's exit."""
        found: concurrent.futures.Future[Sequence[tuple[Any, ...]]] = concurrent.futures.Future()
        found.set_running_or_notify_cancel()

        def lookup() -> None:
            try:
                found.set_result(socket.getaddrinfo(host, port, type=socket.SOCK_STREAM))
            except OSError as e:
                found.set_exception(e)

        threading.Thread(target=lookup, name="fencepost asks DNS", daemon=True).start()
        return await asyncio.wrap_future(found)

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    def spawn(self, work: Work[None]) -> Job | None:
        if asyncio.current_task() in self._finishing:
            return None  # the program may be exiting, and would not end a new task
        task = asyncio.create_task(work(), name="fencepost finds nodes")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return _Job(task)

    async def finish(self, work: Work[T]) -> T:
        cancelled: asyncio.CancelledError | None = None
        for _ in range(2):  # a program that exits cancels all tasks, also this one
            task = asyncio.create_task(work(), name="fencepost finishes")
            self._finishing.add(task)
            task.add_done_callback(self._finishing.discard)
            while not task.done():
                try:
                    await asyncio.wait([task])
                except asyncio.CancelledError as e:
                    cancelled = e
            if not task.cancelled():
                break
        if cancelled:
            raise cancelled from _exception(task)
        return task.result()

    async def close(self) -> None:
        """Ends what was spawned."""
        tasks = [task for task in self._tasks if _Job(task).running()]
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)


class _Job:
    def __init__(self, task: asyncio.Task[None]) -> None:
        self._task = task

    def running(self) -> bool:
        return not self._task.done() and self._task.get_loop() is asyncio.get_running_loop()  # a client may outlive a loop

    async def wait(self, seconds: float) -> None:
        await asyncio.wait([self._task], timeout=seconds)


class _Socket(asyncio.Protocol):
    """Unlike asyncio's streams, it delivers an answer that came before a reset."""

    def __init__(self) -> None:
        self._transport: asyncio.Transport | None = None
        self._buffer = bytearray()
        self._changed = asyncio.Event()
        self._congested = self._ended = False
        self._error: Exception | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        self._buffer += data
        if self._transport and len(self._buffer) > _BUFFER_BYTES:
            self._transport.pause_reading()
        self._changed.set()

    def connection_lost(self, error: Exception | None) -> None:
        self._ended, self._error = True, error
        self._changed.set()

    def pause_writing(self) -> None:
        self._congested = True

    def resume_writing(self) -> None:
        self._congested = False
        self._changed.set()

    async def start_tls(self, tls: ssl.SSLContext, host: str, seconds: float) -> None:
        async def handshake(plain: asyncio.Transport) -> None:
            self._transport = await asyncio.get_running_loop().start_tls(plain, self, tls, server_hostname=host)

        await _within(seconds, handshake(self._open()))

    async def send(self, data: bytes, seconds: float) -> None:
        self._open().write(data)
        await self._until(lambda: not self._congested or bool(self._buffer), seconds)

    async def receive(self, seconds: float) -> bytes:
        await self._until(lambda: bool(self._buffer), seconds)
        data, self._buffer = bytes(self._buffer), bytearray()
        if self._error and not data:
            raise self._error
        if len(data) > _BUFFER_BYTES and self._transport and not self._ended:
            self._transport.resume_reading()
        return data

    def close(self) -> None:
        if self._transport and not self._ended:
            with contextlib.suppress(RuntimeError):  # the loop is closed
                self._transport.abort()
        self.connection_lost(None)

    def _open(self) -> asyncio.Transport:
        if self._ended or not self._transport:
            raise ConnectionResetError("the connection was closed")
        return self._transport

    async def _until(self, ready: Callable[[], bool], seconds: float) -> None:
        late: list[bool] = []

        def expire() -> None:
            late.append(True)
            self._changed.set()

        timer = asyncio.get_running_loop().call_later(seconds, expire)
        try:
            while not (ready() or self._ended):
                if late:
                    raise socket.timeout("timed out")
                self._changed.clear()
                await self._changed.wait()
        finally:
            timer.cancel()


async def _within(seconds: float, coroutine: Coroutine[Any, Any, object]) -> None:
    task = asyncio.create_task(coroutine)
    task.add_done_callback(_exception)  # or asyncio logs a failure that nobody waits for any more
    try:
        await asyncio.wait([task], timeout=seconds)
    finally:
        late = task.cancel()
    if late:
        raise socket.timeout("timed out")
    task.result()


def _exception(task: asyncio.Task[Any]) -> BaseException | None:
    return None if task.cancelled() else task.exception()
