"""The driver for asyncio. It avoids asyncio.wait_for, which can swallow a cancellation before Python 3.12."""

from __future__ import annotations

import asyncio
import collections
import concurrent.futures
import os
import socket
import threading
import weakref
from collections.abc import Sequence
from typing import Any

from .driver import Alarm, Job, T, Work, poll

_POLL_SECONDS = 0.015  # between looks at a socket, on a loop that can't watch one
_ATTEMPTS_PER_TURN = 8  # that start in one iteration of an event loop

_pacers: weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, _Pacer] = weakref.WeakKeyDictionary()


class EventLoop:
    def __init__(self) -> None:
        self._tasks: set[asyncio.Task[None]] = set()
        self._finishing: set[asyncio.Task[Any]] = set()

    def scope(self) -> object:
        return asyncio.get_running_loop()

    async def wait(self, descriptors: Sequence[int], write: bool, seconds: float) -> bool:
        loop = asyncio.get_running_loop()
        watch, unwatch = (loop.add_writer, loop.remove_writer) if write else (loop.add_reader, loop.remove_reader)
        ready: asyncio.Future[bool] = loop.create_future()
        try:
            for descriptor in descriptors:
                watch(descriptor, _settle, ready, True)
        except NotImplementedError:  # the default loop of Windows
            return await _poll_in_steps(descriptors, write, seconds)
        timer = loop.call_later(seconds, _settle, ready, False)
        pid = os.getpid()
        try:
            return await ready
        finally:
            timer.cancel()
            if os.getpid() == pid:  # a forked child shares the selector with its parent
                for descriptor in descriptors:
                    unwatch(descriptor)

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

    async def pace(self, urgent: bool) -> None:
        loop = asyncio.get_running_loop()
        pacer = _pacers.get(loop) or _pacers.setdefault(loop, _Pacer())
        await pacer.wait(loop, urgent)

    def alarm(self) -> Alarm:
        return _Alarm()

    def spawn(self, work: Work[None], name: str) -> Job | None:
        if asyncio.current_task() in self._finishing:
            return None  # the program may be exiting, and would not end a new task
        task = asyncio.create_task(work(), name=name)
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
        tasks = [task for task in self._tasks.copy() if _Job(task).running()]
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


class _Pacer:
    """Keeps the iterations of one loop short. If 3,000 tasks sent an acquire in the same iteration, the
    first grants could run out before the loop looked at a socket again."""

    def __init__(self) -> None:
        self._started = 0  # in this iteration
        self._waiting: collections.deque[asyncio.Future[bool]] = collections.deque()

    async def wait(self, loop: asyncio.AbstractEventLoop, urgent: bool) -> None:
        if self._started == 0:
            loop.call_soon(self._next_turn, loop)
        if self._started < _ATTEMPTS_PER_TURN:
            self._started += 1
            return
        turn: asyncio.Future[bool] = loop.create_future()
        if urgent:
            self._waiting.appendleft(turn)
        else:
            self._waiting.append(turn)
        await turn

    def _next_turn(self, loop: asyncio.AbstractEventLoop) -> None:
        self._started = min(len(self._waiting), _ATTEMPTS_PER_TURN)
        for _ in range(self._started):
            _settle(self._waiting.popleft(), True)
        if self._started:
            loop.call_soon(self._next_turn, loop)


class _Alarm:
    def __init__(self) -> None:
        self._rung: asyncio.Future[bool] = asyncio.get_running_loop().create_future()

    def ring(self) -> None:
        _settle(self._rung, True)

    async def wait(self, seconds: float) -> None:
        loop = asyncio.get_running_loop()
        timer = loop.call_later(seconds, self.ring)
        try:
            await self._rung
        finally:
            timer.cancel()
            self._rung = loop.create_future()


def _settle(future: asyncio.Future[bool], result: bool) -> None:
    if not future.done():
        future.set_result(result)


async def _poll_in_steps(descriptors: Sequence[int], write: bool, seconds: float) -> bool:
    loop = asyncio.get_running_loop()
    end = loop.time() + seconds
    while True:
        await asyncio.sleep(_POLL_SECONDS)
        ready = poll(descriptors, write, 0)
        if ready or loop.time() >= end:
            return ready


def _exception(task: asyncio.Task[Any]) -> BaseException | None:
    return None if task.cancelled() else task.exception()
