"""The Keeper renews all leases of one client in the background, and detects when one has expired.

- A Grant is the client's record of a held lease, with its deadline and the time at which its renewal is due.
- A Renewal is one attempt to renew a batch of grants in one request.
- A renewal is "overdue" once its timeout has passed. It stays open, but the next attempt may start. Until it has ended
  or is overdue, it is "awaited".
- A "band" is a group of grants that may share a batch, because their TTLs are similar.

Times that come from clock.clocks() are pairs, in which [0] is the monotonic clock.

The "driver" starts threads or tasks (spawn, which returns None if it can't). Nodes is the client's view of the cluster.
Its `pacing` schedules the client's background traffic: polls for the members, and connections to other nodes."""

import dataclasses
import functools
import logging
import math
import random
import threading
from collections.abc import Callable, Iterator, Sequence

from .._cluster.calls import Call, Request
from .._cluster.nodes import Nodes
from .._errors import Error, Refused, log
from .._runtime import clock
from .._runtime.descriptors import Priority
from .._runtime.driver import Driver
from .grant import Grant
from .renewal import Renewal, attempt_seconds

_TICK_SECONDS = 0.5  # the longest sleep between two checks of the clocks: a timer doesn't count the machine's sleep
_MAX_BATCH = 1000  # the most leases that a node accepts in one request
_MAX_BATCH_BYTES = 1_000_000  # the largest body that a batch may have, to stay within a node's limit
_MAX_AWAITED = 16  # the most renewals that may be awaited at the same time
_SMALL_BATCH_SECONDS = 60.0  # how long batches stay small after a proxy has refused a large one
_MAX_PAUSE_SECONDS = 0.5  # the longest backoff between failed attempts


@dataclasses.dataclass
class _Schedule:
    """The Keeper's state for one grant."""

    awaited: Renewal | None = None  # the renewal in flight; no other starts until it has ended or is overdue
    failures: int = 0  # consecutive failed attempts
    began: float = 0.0  # when the first attempt of the latest renewal started
    retry_at: float = -math.inf  # when the backoff after a failure ends
    denied: bool = False  # the client has no permission for this lease


class Keeper:
    """Runs one thread or asyncio task while there are leases to renew, and one more for each renewal in flight.

    Nothing may delay a renewal. So the Keeper never waits for a lock, and doesn't run the program's code, such as a log
    handler, where a renewal would have to wait for it."""

    def __init__(self, nodes: Nodes, driver: Driver) -> None:
        """The driver must be the Keeper's own, so that closing it cancels only the Keeper's tasks."""
        self.driver = driver
        self._nodes = nodes
        self._grants: dict[Grant, _Schedule] = {}
        self._alarm = driver.alarm()  # wakes _run early
        self._running = threading.Lock()  # held by _run, so that only one loop runs; nobody waits for it
        self._wakes_at = math.inf  # when _run's current sleep ends
        self._batch_size = _MAX_BATCH  # the reduced size that _adapt has chosen
        self._batch_size_ends = -math.inf  # until when _batch_size applies

    def add(self, grant: Grant) -> None:
        """Starts renewing a grant. It starts the loop, or wakes it if the grant is due before the loop's sleep ends."""
        self._grants[grant] = _Schedule()
        if not self._running.locked():
            if not self.driver.spawn(self._run, "fencepost keeps leases"):
                raise RuntimeError(f"can't start a thread to renew lease {grant.name}")
        elif grant.due[0] < self._wakes_at:
            self._alarm.ring()

    def remove(self, grant: Grant) -> None:
        self._grants.pop(grant, None)

    def is_empty(self) -> bool:
        return not self._grants

    async def _run(self) -> None:
        """Calls _step until no grants are left. The outer loop picks up a grant that is added just before the lock is
        unlocked."""
        while self._grants and self._running.acquire(blocking=False):
            try:
                while self._grants:
                    self._wakes_at = math.inf  # so that add wakes the loop for any grant that arrives during the step
                    seconds = await self._step()
                    self._wakes_at = clock.monotonic() + seconds
                    await self._alarm.wait(seconds)
            finally:
                self._running.release()
                self._nodes.pacing.get().renewal_seconds = 0.0  # no renewals are left, so polls need not hold back

    async def _step(self) -> float:
        """Removes the lost grants, and starts the renewals that are due. Returns the seconds until the next step."""
        now = clock.clocks()
        pause = _TICK_SECONDS
        lost: list[Grant] = []
        awaited: set[Renewal] = set()
        bands: dict[tuple[int, bool], list[tuple[float, Grant]]] = {}  # the values are lists of (seconds until due, grant)
        for grant, schedule in self._grants.copy().items():
            if grant.expire(now):  # it has ended, or its deadline has just passed
                lost.append(grant)
                self.remove(grant)
                continue
            pause = min(pause, clock.until(grant.deadline, now))
            if schedule.awaited:
                awaited.add(schedule.awaited)
                continue
            due_in = max(clock.until(grant.due, now), schedule.retry_at - now[0])
            if due_in > 0:
                pause = min(pause, due_in)
            # A grant that is nearly due may join a batch early, so that leases acquired at different times come to
            # share a request.
            if due_in <= grant.ttl / 6:
                # Group by the TTL's power of two, so that a short TTL doesn't set the pace for long ones. Keep denied
                # leases apart, because a node refuses a whole batch if one of its leases is denied.
                bands.setdefault((math.frexp(grant.ttl)[1], schedule.denied), []).append((due_in, grant))
        batches = [batch for band in bands.values() for batch in self._due_batches(band)]
        batches.sort(key=lambda batch: batch[0].deadline)
        # Start as many batches as _MAX_AWAITED allows. `alone` means that all of them fit, so none waits for another.
        for batch in batches[: max(0, _MAX_AWAITED - len(awaited))]:
            await self._start(Renewal(self._nodes, batch, alone=len(batches) + len(awaited) <= _MAX_AWAITED))
        if lost and not self.driver.spawn(functools.partial(_report, lost), "fencepost reports losses"):
            await _report(lost)
        self._nodes.pacing.get().keep_warm()  # stay connected to other nodes, in case of a failover
        return min(pause, self._nodes.refresh())  # refresh starts DNS lookups and polls, and returns when to call it again

    def _due_batches(self, band: list[tuple[float, Grant]]) -> Iterator[list[Grant]]:
        """Splits a band of (seconds until due, grant) into batches, most urgent first.

        Only a grant that is due starts a batch. Grants that are nearly due just fill up the last one."""
        band.sort(key=lambda item: item[0])
        size = self._batch_size if clock.monotonic() < self._batch_size_ends else _MAX_BATCH
        batch: list[Grant] = []
        room = 0  # the bytes that are left in the current batch
        for due_in, grant in band:
            needed = 2 * len(grant.name.encode()) + 64  # JSON escaping at most doubles a name; 64 is for the rest of the item
            if len(batch) == size or needed > room:
                if batch:
                    yield batch
                if due_in > 0:
                    return
                batch = []
                room = _MAX_BATCH_BYTES
            batch.append(grant)
            room -= needed
        yield batch

    async def _start(self, renewal: Renewal) -> None:
        """Marks the renewal as awaited for its grants, and runs it in the background."""
        for grant in renewal.grants:
            if schedule := self._grants.get(grant):
                schedule.awaited = renewal
                if not schedule.failures:
                    schedule.began = clock.monotonic()
        overdue = functools.partial(self._schedule_next, renewal)
        if not self.driver.spawn(functools.partial(self._renew, renewal, overdue), "fencepost renews leases"):
            await self._renew(renewal, None)  # no thread is available, so run it here, and start no attempt beside it

    async def _renew(self, renewal: Renewal, overdue: Callable[[Error], None] | None) -> None:
        """Runs a renewal, schedules the next one, and reacts to a failure.

        At its timeout, the renewal calls `overdue` and keeps waiting. If overdue is None, it fails instead."""
        error = None
        is_retry = all(grant.failure for grant in renewal.grants)  # the previous attempt has failed too
        try:
            await renewal.run(overdue)
        except Error as e:
            error = e
        except Exception as e:  # noqa: BLE001 - the leases depend on the next attempt
            error = Error(f"the renewal has failed: {e!r}")
        finally:
            self._schedule_next(renewal, error)
        if isinstance(error, Refused) and len(renewal.grants) > 1:
            await self._adapt(renewal.grants, error)
        elif isinstance(error, Refused) and error.status == 404 and not error.code:  # a proxy's 404
            self._nodes.waiters.get().warn("a renewal has failed, and is retried", str(error))
        if error:
            log.log(logging.DEBUG if is_retry else logging.INFO, "renewing %d leases failed: %s", len(renewal.grants), error)

    def _schedule_next(self, renewal: Renewal, error: Error | None) -> None:
        """Records that a renewal has succeeded (error is None), has failed, or is overdue, and lets the next attempt
        start.

        After a failure, the next attempt starts immediately until each address has had one. After that, it backs off
        exponentially."""
        addresses = len(self._nodes.all())
        jitter = random.uniform(0.5, 1.0)
        now = clock.clocks()[0]
        for grant in renewal.grants:
            schedule = self._grants.get(grant)
            if schedule is None or schedule.awaited is not renewal:
                continue
            self._nodes.pacing.get().renewal_seconds = clock.monotonic() - schedule.began  # slow renewals make polls rarer
            schedule.failures = schedule.failures + 1 if error else 0
            # beyond counts the failures after each address has had one attempt, up to 4. While it is negative, there is
            # no backoff. From 0 on, the backoff starts at 50 ms and doubles, up to _MAX_PAUSE_SECONDS or a twelfth of
            # the TTL.
            beyond = min(schedule.failures - max(addresses, 1), 4)
            pause = jitter * min(0.05 * 2**beyond, _MAX_PAUSE_SECONDS, grant.ttl / 12) if beyond >= 0 else 0.0
            schedule.retry_at = now + pause
            schedule.denied = schedule.denied and error is not None  # a success clears it
            if error:
                grant.renewal_failed(error)
            schedule.awaited = None
        self._alarm.ring()

    async def _adapt(self, grants: Sequence[Grant], refused: Refused) -> None:
        """Changes the next batches after the refusal of a batch, because its leases may still be renewable separately."""
        if refused.code == "forbidden":
            await self._find_denied(grants)
        elif refused.status in (400, 403, 404, 405, 413):  # for example from a proxy that limits paths or body sizes
            self._batch_size = len(grants) // 2 if refused.status == 413 else 1  # 413: the body is too large
            self._batch_size_ends = clock.monotonic() + _SMALL_BATCH_SECONDS

    async def _find_denied(self, grants: Sequence[Grant]) -> None:
        """Asks a node which prefixes of lease names this client may acquire, and marks the grants outside them as
        denied."""
        # The answer's field "acquire" lists the prefixes. With a patience of 0, the call only tries a few nodes once
        # each.
        request = Request("GET", "/v1/whoami", expect="acquire", patience=0, max_attempt_seconds=attempt_seconds(grants), priority=Priority.HOLDER)
        try:
            allowed = tuple((await Call(self._nodes, request).run()).response.document["acquire"] or ())
        except Error:
            return  # the next refusal leads here again
        for grant in grants:
            if schedule := self._grants.get(grant):
                schedule.denied = not grant.name.startswith(allowed)


async def _report(lost: Sequence[Grant]) -> None:
    """Logs each loss, and queues its `lost` hook."""
    for grant in lost:
        grant.report()
