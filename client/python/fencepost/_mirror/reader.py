"""Reads a mirror's streams in the background, and keeps the newest view for the program's loop.

The "driver" is the object through which the client waits, and starts a thread or a task. Its Alarm wakes a waiting
thread or task. Nodes is the client's view of the cluster."""

import contextlib
import dataclasses
import os
import urllib.parse
from collections.abc import Sequence

from .. import _limits as limits
from .._cluster.calls import back_off
from .._cluster.causes import Causes
from .._cluster.nodes import Nodes
from .._cluster.streams import Closed, Message, Stream
from .._errors import NetworkError, Refused
from .._http.connection import Connection
from .._http.messages import document
from .._runtime.driver import Alarm, Job
from .connect import INTERRUPTED, connect
from .views import View, WorkingCopy

_MAX_CLUSTERS = 64  # the most clusters whose last index is remembered
# How long close waits for the thread. A thread that is connecting can't be woken, and ends when its attempt does.
_CLOSE_SECONDS = 2.0


class Reader:
    """The state of one mirror. The program calls the public methods, and the others run in the background.

    It needs no lock: only the background replaces _newest, and only the program replaces _taken."""

    def __init__(self, nodes: Nodes, prefix: str, kind: str | None) -> None:
        if not isinstance(prefix, str):
            raise TypeError(f"prefix must be str, not {type(prefix).__name__}")
        if not isinstance(kind, str | None):
            raise TypeError(f'kind must be "kv", "lease" or None, not {type(kind).__name__}')
        self._path = "/v1/mirror?" + urllib.parse.urlencode({"prefix": prefix, **({"kind": kind} if kind else {})})
        self._nodes = nodes
        self._causes = Causes(nodes)
        self._driver = type(nodes.driver)()  # a driver of its own, so that closing it cancels only this mirror's task
        self._job: Job | None = None  # the thread or task
        self._pid = 0  # the process that has started it
        self._alarm: Alarm | None = None  # wakes next; None until the mirror is started
        self._newest: View | None = None
        self._taken: View | None = None  # the view that next has returned last
        self._indexes: dict[str, int] = {}  # the index of the last view of each cluster, by cluster id
        self._error: Exception | None = None  # what has ended the mirror, until next has raised it
        # Holds the open connection, if any. Whoever pops it owns it, so that stop never shuts down a descriptor that
        # the background has closed, and that the system may have reused.
        self._open: list[Connection] = []
        self._waiting = False  # a thread or task is in next
        self._stopped = False

    def start(self) -> None:
        """Starts reading in the background, unless the mirror has been started or stopped before."""
        if self._job or self._stopped:
            return
        self._pid = os.getpid()
        self._alarm = self._driver.alarm()
        self._job = self._driver.spawn(self._run, "fencepost mirrors")
        if self._job is None:
            raise RuntimeError("can't start a thread for the mirror")

    async def next(self) -> View | None:
        """Waits for a view that it has not returned yet, and returns the newest. Returns None once the mirror is
        stopped. Cancelling it loses no view."""
        self.start()
        if self._waiting:
            raise RuntimeError("two threads or tasks read one mirror")
        self._waiting = True
        try:
            while self._alarm and not self._stopped:
                if self._pid != os.getpid():
                    raise RuntimeError("a mirror is read only by the process that has started it: call mirror() again in the child")
                error = self._error  # read before _newest, so that the last view comes before the error
                if self._newest is not self._taken:
                    self._taken = self._newest
                    return self._taken
                if error:
                    self.stop()
                    raise error
                await self._alarm.wait(limits.PROBE_SECONDS)  # a short timeout, because not every platform interrupts it for Ctrl-C
            return None
        finally:
            self._waiting = False

    def stop(self) -> None:
        """Ends the connection, and tells the background to end. It doesn't wait, so a finalizer may call it."""
        self._stopped = True
        if connection := self._take_connection():
            # Closing the socket would not wake the thread or task that waits for it. The socket closes itself once the
            # background has dropped it.
            connection.socket.shut_down()

    async def close(self) -> None:
        """Stops the mirror, and waits for its thread or task."""
        self.stop()
        job = self._job
        if job is None or self._pid != os.getpid():
            return
        await self._driver.close()
        # A thread can't be joined by itself, as from a log handler, or while the interpreter exits.
        with contextlib.suppress(RuntimeError):
            if job.running():
                await job.wait(_CLOSE_SECONDS)
        self._job = None  # a cancelled task keeps its frames, and so the socket

    def _take_connection(self) -> Connection | None:
        try:
            return self._open.pop()
        except IndexError:
            return None

    def _check_open(self) -> None:
        if self._stopped:
            raise Closed

    async def _run(self) -> None:
        """Follows one stream after another, until the mirror is stopped or refused."""
        begun = False
        try:
            while True:
                await self._follow(await connect(self._nodes, self._path, self._check_open, begun, self._causes))
                begun = True
                self._interrupt()
                await back_off(self._nodes)
        except Closed:
            pass
        except Exception as e:  # noqa: BLE001 - next raises it
            self._interrupt()
            self._error = e
        finally:
            if self._error is None:
                self._stopped = True  # the task may have been cancelled, as at the end of asyncio.run
            self._wake()

    async def _follow(self, stream: Stream) -> None:
        """Reads a stream until it has to be replaced, and closes it. An unfinished step is dropped with its copy."""
        copy = WorkingCopy()
        self._open.append(stream.connection)
        try:
            # After a change of the TLS files, keep the stream until its first view, or a large prefix might never arrive.
            while not (self._is_current() and stream.has_old_tls()):
                self._check_open()
                self._fold(copy, await stream.read())
        except NetworkError as e:
            self._check_open()  # if stop has ended the connection, the node is not to blame
            stream.blame_node(e)
            if not self._is_current():  # the end of a stream that has worked is routine, as in a failover
                self._nodes.waiters.get().warn(INTERRUPTED, str(self._causes))
        finally:
            if connection := self._take_connection():
                connection.close()

    def _fold(self, copy: WorkingCopy, messages: Sequence[Message]) -> None:
        """Applies the messages to the copy. Of the steps that they end, only the last becomes a view.

        A view takes time in proportion to the prefix's size, so one for every step might not keep up with the node."""
        last_end = max((i for i, message in enumerate(messages) if b"id" in message), default=None)
        for i, message in enumerate(messages):
            if message.get(b"event") == b"refused":
                problem = document(message.get(b"data", b""))
                raise Refused(problem.get("status", 413), problem)
            if message.get(b"event") == b"changes":
                copy.apply(message.get(b"data", b""))
            if i == last_end:
                self._end_step(copy, message[b"id"])

    def _end_step(self, copy: WorkingCopy, position: bytes) -> None:
        """Offers the copy as the newest view, unless it is unchanged, or older than a view of the same cluster."""
        if not position.isdigit() or copy.cluster is None:
            raise NetworkError("the stream is not fencepost's")
        index = int(position)
        if index < self._indexes.get(copy.cluster, 0):
            self._interrupt()  # this node is behind the previous one; a later step or heartbeat will reach the index
        elif copy.changed or not self._is_current():
            self._indexes[copy.cluster] = index
            if len(self._indexes) > _MAX_CLUSTERS:
                del self._indexes[next(iter(self._indexes))]
            self._newest = copy.view(index)
            self._wake()

    def _is_current(self) -> bool:
        return self._newest is not None and self._newest.current

    def _interrupt(self) -> None:
        """Offers the newest view again as not current, once for each outage."""
        if self._newest and self._newest.current:
            self._newest = dataclasses.replace(self._newest, current=False)
            self._wake()

    def _wake(self) -> None:
        if self._alarm:
            self._alarm.ring()
