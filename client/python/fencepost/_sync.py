"""The client whose calls block."""

from __future__ import annotations

import asyncio
import inspect
import os
import threading
import warnings
from collections.abc import Callable, Sequence
from datetime import timedelta, tzinfo
from types import TracebackType

from . import _keys
from ._blocking import Blocking, run
from ._config import BaseClient
from ._lease import BaseLease
from ._once import Run, Turn
from ._watch import Event, Follower


class Client(BaseClient):
    """Calls a cluster through any of its nodes. Threads can share it."""

    def _new_driver(self) -> Blocking:
        return Blocking()

    def get(self, key: str) -> bytes | None:
        """The newest value of a key, or None."""
        _warn_in_event_loop("Client")
        entry = run(_keys.read(self._nodes, key))
        return entry.value if entry else None

    def read(self, key: str) -> _keys.Entry | None:
        """The newest value of a key with its version, or None."""
        _warn_in_event_loop("Client")
        return run(_keys.read(self._nodes, key))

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
        ttl: float = 10.0,
        wait: float | None = None,
        holder: str | None = None,
    ) -> Run:
        """Calls job under the lease name, unless it has run in this period, or for this value, on any machine.

        While it runs elsewhere, this waits for up to one period (a day for a value), and calls job if that run fails.
        A run counts if job returns while the lease is held; with at_most_once, as soon as it starts."""
        _warn_in_event_loop("Client")
        turn = Turn(self._nodes, name, per, zone, value, at_most_once)
        lease = Lease(name, ttl, wait=turn.patience() if wait is None else wait, holder=holder, client=self)
        if not callable(job) or inspect.iscoroutinefunction(job):
            raise TypeError("job must be a plain function: for a coroutine function, use AsyncClient")
        if run(turn.due()):
            with turn.settling(), lease:
                if run(turn.begin(lease)):
                    if inspect.iscoroutine(job(lease, turn.run())):
                        raise TypeError("job has returned a coroutine, so it has not run: use AsyncClient")
                    run(turn.record(lease))
        return turn.run()


class Lease(BaseLease):
    """Holds a lease from the beginning of a with block to its end, and renews it in a thread.

    ttl is how many seconds others wait if this process dies, and how long the lease is kept while no
    node answers. wait is how long to stand in the queue; without it, a lease that somebody else holds
    raises Held. math.inf waits for ever. Make a new Lease for each block.

    Nothing interrupts the block when the lease is lost: check(), writes and the end of the block raise
    LeaseLost. A child of os.fork() neither holds nor releases its parent's lease.
    """

    def __init__(self, name: str, ttl: float = 10.0, *, wait: float = 0.0, holder: str | None = None, client: Client | None = None) -> None:
        if isinstance(client, BaseClient) and not isinstance(client, Client):
            raise TypeError("a Lease needs a Client: with an AsyncClient, use AsyncLease")
        super().__init__(name, ttl, wait, holder, client or Client())

    def __enter__(self) -> Lease:
        _warn_in_event_loop("Lease")
        run(self._begin())
        stop = self._stop = threading.Event()

        async def stopped_within(seconds: float) -> bool:
            return stop.wait(seconds)

        self._renewals = threading.Thread(target=lambda: run(self._renew(stopped_within)), name=f"renews {self.name}", daemon=True)
        try:
            self._renewals.start()
        except BaseException:
            run(self._finish(self._stop_renewals))
            raise
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        if os.getpid() != self._pid:
            return  # the lease is the parent's
        lost = run(self._finish(self._stop_renewals))
        if lost and error is None:
            raise lost

    async def _stop_renewals(self) -> None:
        self._stop.set()
        if self._renewals.is_alive():
            self._renewals.join()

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
