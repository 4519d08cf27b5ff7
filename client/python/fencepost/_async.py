"""The asyncio API: AsyncClient, AsyncLease, AsyncWatch and AsyncMirror. _sync.py has their blocking twins, and
documents the arguments.

A Block (_client/block.py) runs one `async with` block from acquire to release. An Interrupter (_lease/interrupter.py)
cancels the block's task when the lease is lost. A Turn (_once) reads and writes the job's record for one call of
once().

From the base classes: self._nodes is the client's view of the cluster, with its connections and its "driver", which
owns its background tasks. self._terms holds the options of a lease's acquire. The "default client" is shared by all
leases that were given no client."""

import asyncio
import inspect
import math
import os
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from datetime import timedelta, tzinfo
from types import TracebackType
from typing import Any, Literal, Self

from . import _keys, _lead, _reads
from ._client.block import Block
from ._client.config import BaseClient, default_client
from ._client.lease import BaseLease, txn_under_several, write
from ._cluster.calls import Request
from ._errors import LeaseLost, OutcomeUnknown, _LostWhileWriting
from ._hooks import Hooks
from ._lease.acquire import Terms
from ._lease.interrupter import Interrupter
from ._mirror.reader import Reader
from ._mirror.views import View
from ._once import Run, Turn, check_has_run
from ._runtime.eventloop import EventLoop
from ._watch import Event, Follower

# For each event loop, the running blocks that use the default client. Nobody calls aclose on that client, so the last
# block to end in a loop cancels the client's background tasks.
_default_blocks: weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, weakref.WeakSet[Block]] = weakref.WeakKeyDictionary()


class AsyncClient(BaseClient):
    """The asyncio version of Client. The tasks of one event loop can share it."""

    def _new_driver(self) -> EventLoop:
        return EventLoop()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *error: object) -> None:
        await self.aclose()

    async def aclose(self) -> None:
        """Cancels the client's background search for nodes, and closes its mirrors and idle connections. The client
        stays usable.

        Without this call, asyncio.run cancels the search, and the garbage collector closes the connections."""
        await self._close_mirrors()
        await self._nodes.driver.close()
        self._nodes.close_idle()

    async def get(self, key: str) -> bytes | None:
        """Returns the current value of a key, or None if it has none."""
        entry = await self.read(key)
        return entry.value if entry else None

    async def read(self, key: str) -> _keys.Entry | None:
        """Returns the current value of a key with its version, or None if it has no value."""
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
        """See Client.txn. If the call is cancelled, the transaction may still have been applied."""
        request = txn_under_several(AsyncLease, writes)
        return await _noting_unknown(list(writes), write(self._nodes, list(writes), request))

    def watch(self, prefix: str = "", *, kinds: Sequence[str] = (), start: int = 0, renewals: bool = False) -> AsyncWatch:
        """See Client.watch."""
        return AsyncWatch(Follower(self._nodes, prefix, kinds, start, renewals))

    def mirror(self, prefix: str = "", *, kind: Literal["kv", "lease"] | None = None) -> AsyncMirror:
        """See Client.mirror."""
        return AsyncMirror(self._new_mirror(prefix, kind))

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
        # Check whether the job still has to run, first without the lease, and then again under it (begin).
        if await turn.due():
            with turn.settling():  # suppresses LeaseLost once a run is on the job's record
                async with lease:
                    if await turn.begin(lease):  # also records the start of the run
                        # If job is a plain function, this call has already run it.
                        if inspect.isawaitable(work := job(lease, turn.run())):  # turn.run() only describes the run
                            await work
                        check_has_run(work)  # raises for a generator, whose code has not run
                        # Record the success. Unless the user has set a patience, retry that for longer in an outage.
                        await turn.record(lease, extend=not self._patience_given)
        return turn.run()

    async def lead[T](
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
        """See Client.lead. Losing the lease cancels the job.

        To stop the call, cancel its task. The call waits for the job to end, and then raises CancelledError, or the
        error with which the job or its lease has ended."""
        if not callable(job):
            raise TypeError(f"job must be a coroutine function, not {type(job).__name__}")
        while True:
            lease = AsyncLease(name, ttl, wait=math.inf, holder=holder, client=self, slots=slots, take=take, grace=grace, metadata=metadata, hooks=hooks)
            # A "term" is one round of acquiring the lease and running the job. Each term has a task of its own, and a
            # loss of the lease cancels only that task. So a cancellation of the calling task always means "stop",
            # however the job handles it.
            term = asyncio.create_task(_term(lease, job), name=f"fencepost leads {name}")
            try:
                await asyncio.gather(term, return_exceptions=True)
            except asyncio.CancelledError:
                await term  # gather has passed the cancellation on to the term, so wait for its end
                raise
            try:
                return term.result()
            except Exception as error:
                if not _lead.should_retry(lease, error):
                    raise
                await asyncio.sleep(_lead.announce_retry(lease, error))  # logs the error, and returns the pause


async def _term[T](lease: AsyncLease, job: Callable[[AsyncLease], Awaitable[T]]) -> T:
    """Runs one term of lead(): waits for the lease, runs the job, and releases the lease."""
    async with lease:
        try:
            return await job(lease)
        finally:
            _lead.end_if_replaced(lease)  # if a new cluster has replaced ours, the lease is lost and must not be released


class AsyncLease(BaseLease):
    """Holds a lease from the beginning of an `async with` block to its end. The arguments are those of Lease.

    Losing the lease cancels the task that entered the block, and the block then raises LeaseLost. Any other
    cancellation stays a CancelledError. Renewals run on the event loop, so code that blocks the loop can lose the
    lease."""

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
        self._interrupter: Interrupter | None = None  # set while the block runs
        self._write_unknown = False  # the loss of the lease has interrupted a write, whose outcome is unknown

    def __getstate__(self) -> dict[str, Any]:
        return {**super().__getstate__(), "_interrupter": None}

    async def __aenter__(self) -> Self:
        task = asyncio.current_task()
        if task is None:
            raise RuntimeError("an AsyncLease must be entered in a task")
        block = self._new_block()
        if self._has_default_client:
            _default_blocks.setdefault(task.get_loop(), weakref.WeakSet()).add(block)
        try:
            # Nothing after this await suspends, so no cancellation can arrive between the grant and the start of the
            # block.
            grant = await self._begin(block)  # acquires the lease, and starts its renewals
            self._write_unknown = False
            self._interrupter = Interrupter(grant, task)
            return self
        except GeneratorExit:  # the coroutine is being closed, so it can't await any clean-up
            # Only unregister the block, so that this object can be entered again.
            self._forget(block)
            raise
        except BaseException:
            await self._end(block)
            raise

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        block = self._blocks.get(os.getpid())  # the running block, which is stored by process id
        interrupter, self._interrupter = self._interrupter, None
        if block is None or interrupter is None:
            return  # this is a forked child, and the lease belongs to its parent
        only_by_loss = interrupter.stop()  # the task was cancelled by the loss, and by nobody else
        if isinstance(error, GeneratorExit) and interrupter.loop.is_closed():
            block.stop()
            return  # the event loop is closed, so the lease can't be released
        lost = await self._end(block)
        # Raise the loss if the block ended normally, or only by our own cancellation. Any other exception passes
        # through.
        if lost and (error is None or only_by_loss and isinstance(error, asyncio.CancelledError)):
            raise (_LostWhileWriting(f"{lost}; a write was under way, and may have been made") if self._write_unknown else lost) from error

    async def _end(self, block: Block) -> LeaseLost | None:
        """Stops the renewals and releases the lease, even if the task is cancelled meanwhile. Returns the loss, if
        there was one."""
        driver = block.session.nodes.driver

        async def release() -> LeaseLost | None:
            try:
                return await block.release(self._terms.cleanup_seconds())
            finally:
                # The keeper is the task that renews this event loop's leases. retire stops it if none is left.
                if block.keeper:
                    await block.session.retire(block.keeper)
                others = _default_blocks.get(asyncio.get_running_loop(), weakref.WeakSet())
                others.discard(block)
                if self._has_default_client and not others:
                    await driver.close()

        lost = block.stop()
        try:
            # finish postpones a cancellation until release has returned. The result is a loss that only the release has
            # discovered.
            lost_unnoticed = await driver.finish(release)
        finally:
            self._forget(block)
        return lost or lost_unnoticed

    async def _write(self, request: Request) -> int:
        return await _noting_unknown([self], super()._write(request))

    async def put(self, key: str, value: _keys.Value, *, if_version: int | None = None) -> int:
        """See Lease.put. If the call is cancelled, the write may still have been applied."""
        return await self._write(_keys.put(self.token, key, value, if_version))

    async def delete(self, key: str, *, if_version: int | None = None) -> None:
        """See Lease.delete."""
        await self._write(_keys.delete(self.token, key, if_version))

    async def txn(self, *ops: _keys.Op) -> int:
        """See Lease.txn."""
        return await self._write(_keys.txn(self.token, ops))


async def _noting_unknown(leases: Sequence[AsyncLease], writing: Awaitable[int]) -> int:
    """Awaits a write. If the write is cancelled or its outcome is unknown, it marks those of the leases that are lost.
    The LeaseLost at the end of their blocks then says that a write may have been made."""
    try:
        return await writing
    except (asyncio.CancelledError, OutcomeUnknown):
        for lease in leases:
            lease._write_unknown = lease._write_unknown or lease._loss() is not None
        raise


class AsyncWatch:
    """The asyncio version of Watch, for `async with` and `async for`. Cancelling the wait for an event loses no event."""

    def __init__(self, follower: Follower) -> None:
        self._follower = follower  # reads the events, and reconnects after a failure

    async def __aenter__(self) -> Self:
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
        """Closes the watch. That ends the iteration, even if another task is iterating."""
        self._follower.close()

    def __del__(self) -> None:
        self._follower.close()


class AsyncMirror:
    """The asyncio version of Mirror, for `async with` and `async for`. A task does the reading.

    Cancelling an `async for` loop closes the mirror. Cancelling anext(), as by a timeout, leaves it open, and loses no
    view."""

    def __init__(self, reader: Reader) -> None:
        self._reader = reader

    async def __aenter__(self) -> Self:
        self._reader.start()
        return self

    async def __aexit__(self, *error: object) -> None:
        await self.aclose()

    async def __aiter__(self) -> AsyncIterator[View]:
        try:
            while view := await self._reader.next():
                yield view
        finally:
            await self.aclose()

    async def __anext__(self) -> View:
        if view := await self._reader.next():
            return view
        raise StopAsyncIteration

    async def aclose(self) -> None:
        """Closes the mirror. That ends the iteration, even if another task is iterating."""
        await self._reader.close()

    def __del__(self) -> None:
        self._reader.stop()
