"""The blocking API: Client, Lease, Watch and Mirror.

The logic is shared with the asyncio API, and is written as coroutines. Here they never suspend, so `run` executes them
without an event loop. A Block (_client/block.py) runs one `with` block from acquire to release. A Turn (_once) reads
and writes the job's record for one call of once(). A Follower (_watch.py) reads the events of a watch. A
Reader (_mirror) keeps the newest view of a mirror.

From the base classes: self._nodes is the client's view of the cluster, with its connections. self._terms holds the
options of a lease's acquire, and its cleanup_seconds() is how long to retry a release. self._blocks has the running
Block by process id, and _forget removes it. self._write sends a guarded write, and returns its version."""

import asyncio
import inspect
import math
import os
import time
import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import timedelta, tzinfo
from types import TracebackType
from typing import Literal, Self

from . import _keys, _lead, _reads
from ._client.block import Block
from ._client.config import BaseClient, default_client
from ._client.lease import BaseLease, txn_under_several, write
from ._errors import LeaseLost
from ._hooks import Hooks
from ._lease.acquire import Terms
from ._mirror.reader import Reader
from ._mirror.views import View
from ._once import Run, Turn, check_has_run
from ._runtime.blocking import Blocking, run
from ._watch import Event, Follower


class Client(BaseClient):
    """Calls a cluster through any of its nodes. Threads can share it."""

    def _new_driver(self) -> Blocking:
        return Blocking()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the client's mirrors and idle connections, which the garbage collector would otherwise do. The client
        stays usable."""
        run(self._close_mirrors())
        self._nodes.close_idle()

    def get(self, key: str) -> bytes | None:
        """Returns the current value of a key, or None if it has none."""
        _warn_in_event_loop("Client")
        entry = run(_keys.read(self._nodes, key))
        return entry.value if entry else None

    def read(self, key: str) -> _keys.Entry | None:
        """Returns the current value of a key with its version, or None if it has no value."""
        _warn_in_event_loop("Client")
        return run(_keys.read(self._nodes, key))

    def read_lease(self, name: str) -> _reads.LeaseInfo | None:
        """Returns the state of a lease, with its holders. Returns None if it is not held, and has not been held in the
        last few minutes."""
        _warn_in_event_loop("Client")
        return run(_reads.read_lease(self._nodes, name))

    def list_keys(self, prefix: str = "", *, values: bool = False) -> Iterator[_reads.KeyInfo]:
        """Yields the keys with a prefix, in order. It reads them page by page, so a long list is not a consistent
        snapshot."""
        _warn_in_event_loop("Client")
        pages = _reads.KeyPages(self._nodes, prefix, values)
        while pages.more:
            yield from run(pages.next())

    def txn(self, writes: Mapping[Lease, Sequence[_keys.Op]]) -> int:
        """Applies the operations of several leases atomically, if every lease is still held. Returns the new version of
        the keys that it put."""
        _warn_in_event_loop("Client")
        request = txn_under_several(Lease, writes)
        return run(write(self._nodes, list(writes), request))

    def watch(self, prefix: str = "", *, kinds: Sequence[str] = (), start: int = 0, renewals: bool = False) -> Watch:
        """Returns a Watch for the events of the leases and keys whose names have a prefix.

        It begins at the log index `start`, or now if that is 0. kinds limits it to some of "lease", "kv" and "refused".
        With renewals, it also delivers the renewals of leases."""
        _warn_in_event_loop("Client")
        return Watch(Follower(self._nodes, prefix, kinds, start, renewals))

    def mirror(self, prefix: str = "", *, kind: Literal["kv", "lease"] | None = None) -> Mirror:
        """Returns a Mirror: a live copy of the keys and leases whose names have a prefix.

        With kind="kv" it has only the keys, and with kind="lease" only the leases."""
        _warn_in_event_loop("Client")
        return Mirror(self._new_mirror(prefix, kind))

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
        """Calls job under the lease `name`, unless the job has already run on any machine in this period, or for this
        value.

        Give either per, the length of the periods in the time zone `zone`, or value. Returns the Run that counts. A run
        counts if job returns while the lease is held. With at_most_once, it counts as soon as it starts.

        While the job runs on another machine, this waits for the lease, by default for one period (a day for a value).
        If that run fails, this calls job.

        Jobs that share a lease each need a job_name, which gives each its own record of runs. A new job_name starts
        with an empty record."""
        _warn_in_event_loop("Client")
        turn = Turn(self._nodes, name, per, zone, value, at_most_once, job_name)
        lease = Lease(name, ttl, wait=turn.patience() if wait is None else wait, holder=holder, client=self, grace=grace, metadata=metadata)
        if not callable(job) or inspect.iscoroutinefunction(job):
            raise TypeError("job must be a plain function: for a coroutine function, use AsyncClient")
        # Check whether the job still has to run, first without the lease, and then again under it (begin).
        if run(turn.due()):
            with turn.settling(), lease:  # settling suppresses LeaseLost once a run is on the job's record
                if run(turn.begin(lease)):  # also records the start of the run
                    result = job(lease, turn.run())  # turn.run() only describes the run
                    if inspect.iscoroutine(result):
                        raise TypeError("job has returned a coroutine, so it has not run: use AsyncClient")
                    # This raises for a generator, whose code has not run either.
                    check_has_run(result)
                    # Record the success. Unless the user has set a patience, retry that for longer in an outage.
                    run(turn.record(lease, extend=not self._patience_given))
        return turn.run()

    def lead[T](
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
        """Waits for the lease `name` without a time limit, calls job under it, and returns the job's result. The
        options are those of Lease.

        After a lost lease, an outage, a rate limit, a proxy's 404 or the replacement of the cluster, it logs the cause,
        and waits for the lease again. So job can run many times, even after it has returned once, but never twice at
        the same time. Any other exception is raised to the caller, and so is an exception group that contains one.

        Nothing interrupts job when the lease is lost, so job must call check() or write to find out. Only an exception
        in this thread stops the call."""
        if not callable(job) or inspect.iscoroutinefunction(job):
            raise TypeError("job must be a plain function: for a coroutine function, use AsyncClient")
        while True:
            lease = Lease(name, ttl, wait=math.inf, holder=holder, client=self, slots=slots, take=take, grace=grace, metadata=metadata, hooks=hooks)
            try:
                return _term(lease, job)
            except Exception as error:
                if not _lead.should_retry(lease, error):
                    raise
                time.sleep(_lead.announce_retry(lease, error))  # logs the error, and returns the pause


def _term[T](lease: Lease, job: Callable[[Lease], T]) -> T:
    """Runs one round ("term") of lead(): waits for the lease, runs the job, and releases the lease."""
    with lease:
        try:
            result = job(lease)
        finally:
            _lead.end_if_replaced(lease)  # if a new cluster has replaced ours, the lease is lost and must not be released
        if inspect.iscoroutine(result):
            raise TypeError("job has returned a coroutine, so it has not run: use AsyncClient")
        check_has_run(result)
        return result


class Lease(BaseLease):
    """Holds a lease from the beginning of a `with` block to its end, and renews it in a thread. Create a new Lease for
    each block.

    ttl is how many seconds others have to wait if this process dies, and how long the lease lasts while no node
    answers. wait is how many seconds to wait in the lease's queue, and may be math.inf. Without a wait, the block
    raises Held if somebody else holds the lease.

    slots lets several holders share the lease, and take is how many of the slots this holder needs. For grace seconds
    after the lease has expired, nobody else gets it. metadata is shown to anyone who reads the lease. hooks run after
    the client's hooks.

    Nothing interrupts the block when the lease is lost. Instead, check(), writes and the end of the block raise
    LeaseLost. A child process neither holds nor releases its parent's lease."""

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

    def __enter__(self) -> Self:
        _warn_in_event_loop("Lease")
        block = self._new_block()
        try:
            run(self._begin(block))  # acquires the lease, and starts its renewals
            return self
        except BaseException:
            self._abandon(block, self._terms.cleanup_seconds())
            raise

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        try:
            lost = self._end(self._blocks.get(os.getpid()), self._terms.cleanup_seconds())
        # A signal handler has interrupted the release. Try each node only once more, so that Ctrl-C still stops the
        # program soon.
        except BaseException:
            self._abandon(self._blocks.get(os.getpid()), 0.0)  # a patience of 0
            raise
        if lost and error is None:
            raise lost

    def _end(self, block: Block | None, patience: float) -> LeaseLost | None:
        """Stops the renewals, and releases the lease, retrying for patience seconds. Returns the loss, if there was
        one."""
        if block is None:
            return None  # this is a forked child, and the lease belongs to its parent
        lost = block.stop()
        lost_unnoticed = run(block.release(patience))  # a loss that only the release discovers
        self._forget(block)
        return lost or lost_unnoticed

    def _abandon(self, block: Block | None, patience: float) -> None:
        """Ends the block after an exception. If a second interrupt stops the release, the lease is left to expire."""
        try:
            self._end(block, patience)
        finally:
            if block:
                block.stop()
                self._forget(block)

    def put(self, key: str, value: _keys.Value, *, if_version: int | None = None) -> int:
        """Writes a key if the lease is still held, and returns the key's new version.

        A str is stored as UTF-8. With if_version=0, it writes only if the key has no value."""
        return run(self._write(_keys.put(self.token, key, value, if_version)))

    def delete(self, key: str, *, if_version: int | None = None) -> None:
        """Deletes a key, if the lease is still held."""
        run(self._write(_keys.delete(self.token, key, if_version)))

    def txn(self, *ops: _keys.Op) -> int:
        """Applies the operations atomically, if the lease is still held. Returns the new version of the keys that it
        put."""
        return run(self._write(_keys.txn(self.token, ops)))


class Watch:
    """Iterates over events, without missing or repeating any.

    The watch starts when its `with` block is entered or, without such a block, when the iteration begins."""

    def __init__(self, follower: Follower) -> None:
        self._follower = follower

    def __enter__(self) -> Self:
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
        """Closes the watch. That ends the iteration, even if another thread is iterating."""
        self._follower.close()

    __del__ = close


class Mirror:
    """Iterates over the views of a prefix: first all that it has, and then a view after each change. A thread does the
    reading, so a slow loop skips to the newest view.

    It outlasts every outage, and meanwhile yields the last view once more, with current=False. Before the first view,
    it just waits. It raises Refused if no retry can help, as for a missing permission.

    The mirror starts when its `with` block is entered or, without such a block, when the iteration begins. Leaving the
    block or a `for` loop closes it. To take single views, call next()."""

    def __init__(self, reader: Reader) -> None:
        self._reader = reader

    def __enter__(self) -> Self:
        self._reader.start()
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def __iter__(self) -> Iterator[View]:
        try:
            while view := run(self._reader.next()):
                yield view
        finally:
            self._reader.stop()

    def __next__(self) -> View:
        if view := run(self._reader.next()):
            return view
        raise StopIteration

    def close(self) -> None:
        """Closes the mirror. That ends the iteration, even if another thread is iterating."""
        run(self._reader.close())

    def __del__(self) -> None:
        self._reader.stop()


def _warn_in_event_loop(kind: str) -> None:
    """Warns if the blocking API is called in a running event loop. kind is the name of the class that was used."""
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return
    warnings.warn(f"fencepost.{kind} blocks the running event loop: use fencepost.Async{kind}", RuntimeWarning, stacklevel=3)
