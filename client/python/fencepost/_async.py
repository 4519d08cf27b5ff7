"""The client for asyncio."""

from __future__ import annotations

import asyncio
import inspect
import os
import sys
from collections.abc import Awaitable, Callable, Sequence
from datetime import timedelta, tzinfo
from types import TracebackType

from . import _keys
from ._calls import Request
from ._config import BaseClient
from ._errors import OutcomeUnknown, _LostWhileWriting
from ._eventloop import EventLoop
from ._lease import BaseLease
from ._once import Run, Turn
from ._watch import Event, Follower

_CLOCK_SECONDS = 1.0  # between looks at the clocks: a timer doesn't notice that the machine has slept


class AsyncClient(BaseClient):
    """Is Client for asyncio. The tasks of one event loop can share it."""

    def _new_driver(self) -> EventLoop:
        self._driver = EventLoop()
        return self._driver

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, *error: object) -> None:
        await self.aclose()

    async def aclose(self) -> None:
        """Ends a search for nodes that is under way. asyncio.run does that, too."""
        await self._driver.close()

    async def get(self, key: str) -> bytes | None:
        """The newest value of a key, or None."""
        entry = await self.read(key)
        return entry.value if entry else None

    async def read(self, key: str) -> _keys.Entry | None:
        """The newest value of a key with its version, or None."""
        return await _keys.read(self._nodes, key)

    def watch(self, prefix: str = "", *, kinds: Sequence[str] = (), start: int = 0, renewals: bool = False) -> AsyncWatch:
        """See Client.watch."""
        return AsyncWatch(Follower(self._nodes, prefix, kinds, start, renewals))

    async def once(
        self,
        name: str,
        job: Callable[[AsyncLease, Run], Awaitable[object]],
        *,
        per: float | timedelta | None = None,
        zone: str | tzinfo | None = None,
        value: str | None = None,
        at_most_once: bool = False,
        ttl: float = 10.0,
        wait: float | None = None,
        holder: str | None = None,
    ) -> Run:
        """See Client.once. Losing the lease cancels the job."""
        turn = Turn(self._nodes, name, per, zone, value, at_most_once)
        lease = AsyncLease(name, ttl, wait=turn.patience() if wait is None else wait, holder=holder, client=self)
        if not callable(job):
            raise TypeError(f"job must be a coroutine function, not {type(job).__name__}")
        if await turn.due():
            with turn.settling():
                async with lease:
                    if await turn.begin(lease):
                        if inspect.isawaitable(work := job(lease, turn.run())):  # a plain function has run by now
                            await work
                        await turn.record(lease)
        return turn.run()


class AsyncLease(BaseLease):
    """Holds a lease from the beginning of an async with block to its end. The arguments are those of Lease.

    Losing the lease cancels the task that entered the block, and the block then raises LeaseLost. Any other
    cancellation stays a CancelledError. Renewals run on the event loop, so a blocked loop loses the lease.
    """

    def __init__(self, name: str, ttl: float = 10.0, *, wait: float = 0.0, holder: str | None = None, client: AsyncClient | None = None) -> None:
        if isinstance(client, BaseClient) and not isinstance(client, AsyncClient):
            raise TypeError("an AsyncLease needs an AsyncClient: with a Client, use Lease")
        super().__init__(name, ttl, wait, holder, client or AsyncClient())
        self._owns_client = client is None
        self._interrupter: _Interrupter | None = None  # during the block
        self._write_unknown = False  # the loss has left the outcome of a write unknown

    async def __aenter__(self) -> AsyncLease:
        task = asyncio.current_task()
        if task is None:
            raise RuntimeError("an AsyncLease must be entered in a task")

        async def sleep(seconds: float) -> bool:
            return await asyncio.sleep(seconds, False)

        await self._begin()  # nothing below suspends, so no cancellation falls between the grant and the block
        self._renewals = asyncio.create_task(self._renew(sleep), name=f"renews {self.name}")
        self._interrupter, self._write_unknown = _Interrupter(self, task), False
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        interrupter, self._interrupter = self._interrupter, None
        only_by_loss = interrupter is not None and interrupter.stop()
        if os.getpid() != self._pid or isinstance(error, GeneratorExit) and self._renewals.get_loop().is_closed():
            return  # the lease is the parent's, or no loop is left to release it
        lost = await self._finish(self._stop_renewals)
        if lost and (error is None or only_by_loss and isinstance(error, asyncio.CancelledError)):
            raise (_LostWhileWriting(f"{lost}; a write was under way, and may have been made") if self._write_unknown else lost) from error

    async def _stop_renewals(self) -> None:
        self._renewals.cancel()
        await asyncio.wait([self._renewals])

    async def _release(self) -> bool:
        try:
            return await super()._release()
        finally:
            if self._owns_client and isinstance(self._client, AsyncClient):
                await self._client.aclose()

    def _end(self, why: str) -> None:
        super()._end(why)
        if self._interrupter:
            self._interrupter.look_in(0)

    async def _write(self, request: Request) -> int:
        try:
            return await super()._write(request)
        except (asyncio.CancelledError, OutcomeUnknown):
            self._write_unknown = self._write_unknown or self._loss() is not None
            raise

    async def put(self, key: str, value: _keys.Value, *, if_version: int | None = None) -> int:
        """See Lease.put. A write that is cancelled may have been made."""
        return await self._write(_keys.put(self.token, key, value, if_version))

    async def delete(self, key: str, *, if_version: int | None = None) -> None:
        """See Lease.delete."""
        await self._write(_keys.delete(self.token, key, if_version))

    async def txn(self, *ops: _keys.Op) -> int:
        """See Lease.txn."""
        return await self._write(_keys.txn(self.token, ops))


class _Interrupter:
    """Cancels a task once its lease is lost. It does so only from a timer, when the task is suspended
    inside the block, so the cancellation never arrives after the block."""

    def __init__(self, lease: BaseLease, task: asyncio.Task[object]) -> None:
        self._lease, self._task = lease, task
        if sys.version_info >= (3, 11):
            self._earlier = task.cancelling()
        self._fired = False
        self._timer = task.get_loop().call_later(0, self._look)

    def look_in(self, seconds: float) -> None:
        self._timer.cancel()
        self._timer = self._task.get_loop().call_later(seconds, self._look)

    def _look(self) -> None:
        if self._lease._loss():
            self._fired = self._fired or self._task.cancel(f"lease {self._lease.name} was lost")
        else:
            self.look_in(min(self._lease._left(), _CLOCK_SECONDS))

    def stop(self) -> bool:
        """True: it has cancelled the task, and nobody else has. Before Python 3.11, a task doesn't count the others."""
        self._timer.cancel()
        if sys.version_info >= (3, 11):
            return self._fired and self._task.uncancel() <= self._earlier
        return self._fired


class AsyncWatch:
    """Is Watch for async with and async for. A cancelled wait for the next event loses none."""

    def __init__(self, follower: Follower) -> None:
        self._follower = follower

    async def __aenter__(self) -> AsyncWatch:
        await self._follower.begin()
        return self

    async def __aexit__(self, *error: object) -> None:
        self._follower.close()

    def __aiter__(self) -> AsyncWatch:
        return self

    async def __anext__(self) -> Event:
        if event := await self._follower.next():
            return event
        raise StopAsyncIteration

    async def aclose(self) -> None:
        """Ends the iteration, also that of another task."""
        self._follower.close()

    def __del__(self) -> None:
        self._follower.close()
