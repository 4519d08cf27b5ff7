"""The client whose calls block."""

from __future__ import annotations

import asyncio
import inspect
import math
import os
import time
import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import timedelta, tzinfo
from types import TracebackType

from . import _keys, _lead, _reads
from ._client.block import Block
from ._client.config import BaseClient, default_client
from ._client.lease import BaseLease, txn_under_several, write
from ._errors import LeaseLost
from ._hooks import Hooks
from ._lease.acquire import Terms
from ._once import Run, Turn, check_has_run
from ._runtime.blocking import Blocking, run
from ._runtime.driver import T
from ._watch import Event, Follower


class Client(BaseClient):
    """Calls a cluster through any of its nodes. Threads can share it."""

    def _new_driver(self) -> Blocking:
        return Blocking()

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the connections that it keeps between requests, as the garbage collector does. The client stays usable."""
        self._nodes.close_idle()

    def get(self, key: str) -> bytes | None:
        """The newest value of a key, or None."""
        _warn_in_event_loop("Client")
        entry = run(_keys.read(self._nodes, key))
        return entry.value if entry else None

    def read(self, key: str) -> _keys.Entry | None:
        """The newest value of a key with its version, or None."""
        _warn_in_event_loop("Client")
        return run(_keys.read(self._nodes, key))

    def read_lease(self, name: str) -> _reads.LeaseInfo | None:
        """Who holds a lease. None: it is not held, and has not been in the last minutes."""
        _warn_in_event_loop("Client")
        return run(_reads.read_lease(self._nodes, name))

    def list_keys(self, prefix: str = "", *, values: bool = False) -> Iterator[_reads.KeyInfo]:
        """The keys with a prefix, in order. It reads them page by page, so a long list is not a snapshot."""
        _warn_in_event_loop("Client")
        pages = _reads.KeyPages(self._nodes, prefix, values)
        while pages.more:
            yield from run(pages.next())

    def txn(self, writes: Mapping[Lease, Sequence[_keys.Op]]) -> int:
        """Applies the operations of several leases, all or none, if every lease is still held. Returns the version of what it put."""
        _warn_in_event_loop("Client")
        request = txn_under_several(Lease, writes)
        return run(write(self._nodes, list(writes), request))

    def watch(self, prefix: str = "", *, kinds: Sequence[str] = (), start: int = 0, renewals: bool = False) -> Watch:
        """The events of the leases and keys with a prefix, from the index start or from now on.
        kinds can be "lease", "kv" and "refused"."""
        _warn_in_event_loop("Client")
        return Watch(Follower(self._nodes, prefix, kinds, start, renewals))

    def once(
        self,
        name: str,
        job: Callable[[Lease, Run], object],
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
        """Calls job under the lease name, unless it has run in this period, or for this value, on any machine.

        While it runs elsewhere, this waits for up to one period (a day for a value), and calls job if that run fails.
        A run counts if job returns while the lease is held; with at_most_once, as soon as it starts.
        Jobs that share a lease each need a job_name, which gives them a record of their own. A new name starts an empty record."""
        _warn_in_event_loop("Client")
        turn = Turn(self._nodes, name, per, zone, value, at_most_once, job_name)
        lease = Lease(name, ttl, wait=turn.patience() if wait is None else wait, holder=holder, client=self, grace=grace, metadata=metadata)
        if not callable(job) or inspect.iscoroutinefunction(job):
            raise TypeError("job must be a plain function: for a coroutine function, use AsyncClient")
        if run(turn.due()):
            with turn.settling(), lease:
                if run(turn.begin(lease)):
                    result = job(lease, turn.run())
                    if inspect.iscoroutine(result):
                        raise TypeError("job has returned a coroutine, so it has not run: use AsyncClient")
                    check_has_run(result)
                    run(turn.record(lease, extend=not self._patience_given))
        return turn.run()

    def lead(
        self,
        name: str,
        job: Callable[[Lease], T],
        ttl: float = 10.0,
        *,
        holder: str | None = None,
        slots: int = 1,
        take: int = 1,
        grace: float = 0.0,
        metadata: Mapping[str, str] | None = None,
        hooks: Hooks | None = None,
    ) -> T:
        """Waits for the lease name without a limit, calls job under it, and returns its result. The options are those of Lease.

        After a loss, an outage, a rate limit, a proxy's 404 or a new cluster, it logs the cause, and waits again.
        So job can run many times, also after it has returned, but never twice at once. Any other exception passes through,
        and so does an exception group that contains one.
        Nothing interrupts job, so it has to call check() or write. Only an exception in this thread stops the call."""
        if not callable(job) or inspect.iscoroutinefunction(job):
            raise TypeError("job must be a plain function: for a coroutine function, use AsyncClient")
        while True:
            lease = Lease(name, ttl, wait=math.inf, holder=holder, client=self, slots=slots, take=take, grace=grace, metadata=metadata, hooks=hooks)
            try:
                return _term(lease, job)
            except Exception as error:
                if not _lead.should_retry(lease, error):
                    raise
                time.sleep(_lead.announce_retry(lease, error))


def _term(lease: Lease, job: Callable[[Lease], T]) -> T:
    with lease:
        try:
            result = job(lease)
        finally:
            _lead.end_if_replaced(lease)
        if inspect.iscoroutine(result):
            raise TypeError("job has returned a coroutine, so it has not run: use AsyncClient")
        check_has_run(result)
        return result


class Lease(BaseLease):
    """Holds a lease from the beginning of a with block to its end, and renews it in a thread.

    ttl is how many seconds others wait if this process dies, and how long the lease is kept while no
    node answers. wait is how long to stand in the queue; without it, a lease that somebody else holds
    raises Held. math.inf waits for ever. Make a new Lease for each block.

    slots makes it a shared lease, of which this holder takes so many. For grace seconds after the lease
    has expired, nobody gets it. metadata is shown to whoever reads the lease. hooks run after the client's.

    Nothing interrupts the block when the lease is lost: check(), writes and the end of the block raise
    LeaseLost. A child process neither holds nor releases its parent's lease.
    """

    def __init__(
        self,
        name: str,
        ttl: float = 10.0,
        *,
        wait: float = 0.0,
        holder: str | None = None,
        client: Client | None = None,
        slots: int = 1,
        take: int = 1,
        grace: float = 0.0,
        metadata: Mapping[str, str] | None = None,
        hooks: Hooks | None = None,
    ) -> None:
        if isinstance(client, BaseClient) and not isinstance(client, Client):
            raise TypeError("a Lease needs a Client: with an AsyncClient, use AsyncLease")
        super().__init__(name, Terms(ttl, wait, holder, slots, take, grace, metadata), hooks, client or default_client(Client))

    def __enter__(self) -> Lease:
        _warn_in_event_loop("Lease")
        block = self._new_block()
        try:
            run(self._begin(block))
            return self
        except BaseException:
            self._abandon(block, self._terms.cleanup_seconds())
            raise

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        try:
            lost = self._end(self._blocks.get(os.getpid()), self._terms.cleanup_seconds())
        except BaseException:  # from a signal handler. Ask each node once more, so that Ctrl-C still ends the program soon.
            self._abandon(self._blocks.get(os.getpid()), 0.0)
            raise
        if lost and error is None:
            raise lost

    def _end(self, block: Block | None, patience: float) -> LeaseLost | None:
        if block is None:
            return None  # the lease is the parent's
        lost = block.stop()
        lost_unnoticed = run(block.release(patience))
        self._forget(block)
        return lost or lost_unnoticed

    def _abandon(self, block: Block | None, patience: float) -> None:
        """Cleans up after an exception. A second interrupt ends that, and leaves the lease to its TTL."""
        try:
            self._end(block, patience)
        finally:
            if block:
                block.stop()
                self._forget(block)

    def put(self, key: str, value: _keys.Value, *, if_version: int | None = None) -> int:
        """Writes a key, if the lease is still held, and returns its version. Text is stored as UTF-8.
        if_version=0 writes only if the key has no value."""
        return run(self._write(_keys.put(self.token, key, value, if_version)))

    def delete(self, key: str, *, if_version: int | None = None) -> None:
        """Deletes a key, if the lease is still held."""
        run(self._write(_keys.delete(self.token, key, if_version)))

    def txn(self, *ops: _keys.Op) -> int:
        """Applies all operations or none, if the lease is still held. Returns the version of what it put."""
        return run(self._write(_keys.txn(self.token, ops)))


class Watch:
    """Iterates over events, without missing or repeating one. It begins with its with block, or else its iteration."""

    def __init__(self, follower: Follower) -> None:
        self._follower = follower

    def __enter__(self) -> Watch:
        run(self._follower.begin())
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def __iter__(self) -> Watch:
        return self

    def __next__(self) -> Event:
        if event := run(self._follower.next()):
            return event
        raise StopIteration

    def close(self) -> None:
        """Ends the iteration, also that of another thread."""
        self._follower.close()

    __del__ = close


def _warn_in_event_loop(kind: str) -> None:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return
    warnings.warn(f"fencepost.{kind} blocks the running event loop: use fencepost.Async{kind}", RuntimeWarning, stacklevel=3)
