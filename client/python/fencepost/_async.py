"""The client for asyncio."""

from __future__ import annotations

import asyncio
import inspect
import math
import os
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from datetime import timedelta, tzinfo
from types import TracebackType
from typing import Any

from . import _keys, _lead, _reads
from ._client.block import Block
from ._client.config import BaseClient, default_client
from ._client.lease import BaseLease, txn_under_several, write
from ._cluster.calls import Request
from ._errors import LeaseLost, OutcomeUnknown, _LostWhileWriting
from ._hooks import Hooks
from ._lease.acquire import Terms
from ._lease.interrupter import Interrupter
from ._once import Run, Turn, check_has_run
from ._runtime.driver import T
from ._runtime.eventloop import EventLoop
from ._watch import Event, Follower

# The blocks that use the default client. Nobody calls its aclose, so the last block of an event loop ends its tasks.
_default_blocks: weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, weakref.WeakSet[Block]] = weakref.WeakKeyDictionary()


class AsyncClient(BaseClient):
    """Is Client for asyncio. The tasks of one event loop can share it."""

    def _new_driver(self) -> EventLoop:
        return EventLoop()

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, *error: object) -> None:
        await self.aclose()

    async def aclose(self) -> None:
        """Ends a search for nodes that is under way, as asyncio.run does, and closes the connections that it
        keeps between requests, as the garbage collector does. The client stays usable."""
        await self._nodes.driver.close()
        self._nodes.close_idle()

    async def get(self, key: str) -> bytes | None:
        """The newest value of a key, or None."""
        entry = await self.read(key)
        return entry.value if entry else None

    async def read(self, key: str) -> _keys.Entry | None:
        """The newest value of a key with its version, or None."""
        return await _keys.read(self._nodes, key)

    async def read_lease(self, name: str) -> _reads.LeaseInfo | None:
        """See Client.read_lease."""
        return await _reads.read_lease(self._nodes, name)

    async def list_keys(self, prefix: str = "", *, values: bool = False) -> AsyncIterator[_reads.KeyInfo]:
        """See Client.list_keys. Use it with async for."""
        pages = _reads.KeyPages(self._nodes, prefix, values)
        while pages.more:
            for key in await pages.next():
                yield key

    async def txn(self, writes: Mapping[AsyncLease, Sequence[_keys.Op]]) -> int:
        """See Client.txn. A transaction that is cancelled may have been made."""
        request = txn_under_several(AsyncLease, writes)
        return await _noting_unknown(list(writes), write(self._nodes, list(writes), request))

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
        job_name: str | None = None,
        ttl: float = 10.0,
        wait: float | None = None,
        holder: str | None = None,
        grace: float = 0.0,
        metadata: Mapping[str, str] | None = None,
    ) -> Run:
        """See Client.once. Losing the lease cancels the job."""
        turn = Turn(self._nodes, name, per, zone, value, at_most_once, job_name)
        lease = AsyncLease(name, ttl, wait=turn.patience() if wait is None else wait, holder=holder, client=self, grace=grace, metadata=metadata)
        if not callable(job):
            raise TypeError(f"job must be a coroutine function, not {type(job).__name__}")
        if await turn.due():
            with turn.settling():
                async with lease:
                    if await turn.begin(lease):
                        if inspect.isawaitable(work := job(lease, turn.run())):  # a plain function has run by now
                            await work
                        check_has_run(work)
                        await turn.record(lease, extend=not self._patience_given)
        return turn.run()

    async def lead(
        self,
        name: str,
        job: Callable[[AsyncLease], Awaitable[T]],
        ttl: float = 10.0,
        *,
        holder: str | None = None,
        slots: int = 1,
        take: int = 1,
        grace: float = 0.0,
        metadata: Mapping[str, str] | None = None,
        hooks: Hooks | None = None,
    ) -> T:
        """See Client.lead. Losing the lease cancels the job. To stop the call, cancel its task.
        Once the job has ended, the call then raises CancelledError, or the exception of that term."""
        if not callable(job):
            raise TypeError(f"job must be a coroutine function, not {type(job).__name__}")
        while True:
            lease = AsyncLease(name, ttl, wait=math.inf, holder=holder, client=self, slots=slots, take=take, grace=grace, metadata=metadata, hooks=hooks)
            # A loss cancels only the term's own task. So a cancellation of this one is a stop, whatever the job makes of it.
            term = asyncio.create_task(_term(lease, job), name=f"fencepost leads {name}")
            try:
                await asyncio.gather(term, return_exceptions=True)
            except asyncio.CancelledError:
                await term
                raise
            try:
                return term.result()
            except Exception as error:
                if not _lead.should_retry(lease, error):
                    raise
                await asyncio.sleep(_lead.announce_retry(lease, error))


async def _term(lease: AsyncLease, job: Callable[[AsyncLease], Awaitable[T]]) -> T:
    async with lease:
        try:
            return await job(lease)
        finally:
            _lead.end_if_replaced(lease)


class AsyncLease(BaseLease):
    """Holds a lease from the beginning of an async with block to its end. The arguments are those of Lease.

    Losing the lease cancels the task that entered the block, and the block then raises LeaseLost. Any other
    cancellation stays a CancelledError. Renewals run on the event loop, so a blocked loop loses the lease.
    """

    def __init__(
        self,
        name: str,
        ttl: float = 10.0,
        *,
        wait: float = 0.0,
        holder: str | None = None,
        client: AsyncClient | None = None,
        slots: int = 1,
        take: int = 1,
        grace: float = 0.0,
        metadata: Mapping[str, str] | None = None,
        hooks: Hooks | None = None,
    ) -> None:
        if isinstance(client, BaseClient) and not isinstance(client, AsyncClient):
            raise TypeError("an AsyncLease needs an AsyncClient: with a Client, use Lease")
        super().__init__(name, Terms(ttl, wait, holder, slots, take, grace, metadata), hooks, client or default_client(AsyncClient))
        self._has_default_client = client is None
        self._interrupter: Interrupter | None = None  # during the block
        self._write_unknown = False  # the loss has left the outcome of a write unknown

    def __getstate__(self) -> dict[str, Any]:
        return {**super().__getstate__(), "_interrupter": None}

    async def __aenter__(self) -> AsyncLease:
        task = asyncio.current_task()
        if task is None:
            raise RuntimeError("an AsyncLease must be entered in a task")
        block = self._new_block()
        if self._has_default_client:
            _default_blocks.setdefault(task.get_loop(), weakref.WeakSet()).add(block)
        try:
            grant = await self._begin(block)  # nothing below suspends, so no cancellation falls between the grant and the block
            self._write_unknown = False
            self._interrupter = Interrupter(grant, task)
            return self
        except GeneratorExit:  # no loop is left to clean up
            self._forget(block)
            raise
        except BaseException:
            await self._end(block)
            raise

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        block = self._blocks.get(os.getpid())
        interrupter, self._interrupter = self._interrupter, None
        if block is None or interrupter is None:
            return  # the lease is the parent's
        only_by_loss = interrupter.stop()
        if isinstance(error, GeneratorExit) and interrupter.loop.is_closed():
            block.stop()
            return  # no loop is left to release it
        lost = await self._end(block)
        if lost and (error is None or only_by_loss and isinstance(error, asyncio.CancelledError)):
            raise (_LostWhileWriting(f"{lost}; a write was under way, and may have been made") if self._write_unknown else lost) from error

    async def _end(self, block: Block) -> LeaseLost | None:
        driver = block.session.nodes.driver

        async def release() -> LeaseLost | None:
            try:
                return await block.release(self._terms.cleanup_seconds())
            finally:
                if block.keeper:
                    await block.session.retire(block.keeper)
                others = _default_blocks.get(asyncio.get_running_loop(), weakref.WeakSet())
                others.discard(block)
                if self._has_default_client and not others:
                    await driver.close()

        lost = block.stop()
        try:
            lost_unnoticed = await driver.finish(release)
        finally:
            self._forget(block)
        return lost or lost_unnoticed

    async def _write(self, request: Request) -> int:
        return await _noting_unknown([self], super()._write(request))

    async def put(self, key: str, value: _keys.Value, *, if_version: int | None = None) -> int:
        """See Lease.put. A write that is cancelled may have been made."""
        return await self._write(_keys.put(self.token, key, value, if_version))

    async def delete(self, key: str, *, if_version: int | None = None) -> None:
        """See Lease.delete."""
        await self._write(_keys.delete(self.token, key, if_version))

    async def txn(self, *ops: _keys.Op) -> int:
        """See Lease.txn."""
        return await self._write(_keys.txn(self.token, ops))


async def _noting_unknown(leases: Sequence[AsyncLease], writing: Awaitable[int]) -> int:
    try:
        return await writing
    except (asyncio.CancelledError, OutcomeUnknown):
        for lease in leases:
            lease._write_unknown = lease._write_unknown or lease._loss() is not None
        raise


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
