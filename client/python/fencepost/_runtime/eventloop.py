"""The Driver of the asyncio API. A Driver is the object through which the client waits and starts background work."""

import asyncio
import collections
import concurrent.futures
import contextvars
import os
import socket
import threading
import weakref
from collections.abc import Sequence
from typing import Any

from .driver import Alarm, Job, Work, poll

_POLL_SECONDS = 0.015  # how often to poll a socket if the event loop can't watch sockets
_ATTEMPTS_PER_TURN = 8  # the most attempts that may start in one iteration ("turn") of an event loop

_pacers: weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, _Pacer] = weakref.WeakKeyDictionary()


class EventLoop:
    def __init__(self) -> None:
        self._tasks: set[asyncio.Task[None]] = set()  # the tasks that spawn has started
        self._finishing: set[asyncio.Task[Any]] = set()  # the tasks that finish has started

    def scope(self) -> object:
        """Returns the event loop to which spawned work would belong."""
        return asyncio.get_running_loop()

    async def wait(self, descriptors: Sequence[int], write: bool, seconds: float) -> bool:
        """Waits until a socket is readable or, with write, writable. Returns False if `seconds` pass first."""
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
            if os.getpid() == pid:  # a forked child shares the selector with its parent, and must not change it
                for descriptor in descriptors:
                    unwatch(descriptor)

    async def resolve(self, host: str, port: int) -> Sequence[tuple[Any, ...]]:
        """Runs the lookup in a daemon thread of its own, because the system's resolver can only block.

        In the loop's executor, the lookup would queue behind the program's work, and an unresponsive name server would
        delay the program's exit."""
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
        """Waits until an attempt of a request may start (see _Pacer). An urgent attempt goes ahead of the others."""
        loop = asyncio.get_running_loop()
        pacer = _pacers.get(loop) or _pacers.setdefault(loop, _Pacer())
        await pacer.wait(loop, urgent)

    def alarm(self) -> Alarm:
        return _Alarm()

    def spawn(self, work: Work[None], name: str) -> Job | None:
        """Runs work, a coroutine function, in a new task. Returns None if the caller is itself a task of `finish`."""
        if asyncio.current_task() in self._finishing:
            return None  # the program may be exiting, and then nobody would cancel a new task
        task = asyncio.create_task(work(), name=name, context=contextvars.Context())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return _Job(task)

    async def finish[T](self, work: Work[T]) -> T:
        """Runs work to completion, in a task of its own that the caller's cancellation doesn't reach. If the caller is
        cancelled meanwhile, the cancellation is raised afterwards."""
        cancelled: asyncio.CancelledError | None = None
        # A program that exits cancels all tasks, including the new one. The work then gets a second try.
        for _ in range(2):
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
        """Cancels the tasks that spawn has started in the running event loop, and waits for them."""
        tasks = [task for task in self._tasks.copy() if _Job(task).running()]
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)


class _Job:
    """The handle for a task that spawn returns."""

    def __init__(self, task: asyncio.Task[None]) -> None:
        self._task = task

    def running(self) -> bool:
        # A client can outlive an event loop. A task of another loop doesn't count as running.
        return not self._task.done() and self._task.get_loop() is asyncio.get_running_loop()

    async def wait(self, seconds: float) -> None:
        await asyncio.wait([self._task], timeout=seconds)


class _Pacer:
    """Limits how many attempts start in each iteration of one event loop, to keep the iterations short.

    If 3,000 tasks sent an acquire in the same iteration, the first grants could expire before the loop read a socket
    again."""

    def __init__(self) -> None:
        self._started = 0  # the attempts that have started in this iteration
        self._waiting: collections.deque[asyncio.Future[bool]] = collections.deque()

    async def wait(self, loop: asyncio.AbstractEventLoop, urgent: bool) -> None:
        """Returns when the caller may start its attempt."""
        if self._started == 0:  # the first attempt of this iteration schedules the reset of the count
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
        """Starts the count for a new iteration, and wakes as many waiting attempts as may start in it."""
        self._started = min(len(self._waiting), _ATTEMPTS_PER_TURN)
        for _ in range(self._started):
            _settle(self._waiting.popleft(), True)
        if self._started:
            loop.call_soon(self._next_turn, loop)


class _Alarm:
    """Wakes a waiting task. If nobody waits when ring is called, the next wait returns immediately."""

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
    """Does what EventLoop.wait does, on an event loop that can't watch sockets."""
    loop = asyncio.get_running_loop()
    end = loop.time() + seconds
    while True:
        await asyncio.sleep(_POLL_SECONDS)
        ready = poll(descriptors, write, 0)  # 0: check without blocking
        if ready or loop.time() >= end:
            return ready


def _exception(task: asyncio.Task[Any]) -> BaseException | None:
    return None if task.cancelled() else task.exception()
