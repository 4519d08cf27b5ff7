"""Renews all leases of one client, in batches, and notices when one runs out."""

from __future__ import annotations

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

_TICK_SECONDS = 0.5  # at most, between looks at the clocks: a timer doesn't notice that the machine has slept
_MAX_BATCH = 1000  # leases in a request, as a node allows
_MAX_BATCH_BYTES = 1_000_000  # likewise
_MAX_AWAITED = 16  # renewals that are under way and not overdue
_SMALL_BATCH_SECONDS = 60.0  # after which full batches are tried again at a proxy that has refused them
_MAX_PAUSE_SECONDS = 0.5  # between failed attempts


@dataclasses.dataclass
class _Schedule:
    awaited: Renewal | None = None  # no other starts until it has ended, or is overdue
    failures: int = 0  # in a row
    began: float = 0.0  # the first attempt of the latest renewal
    retry_at: float = -math.inf
    denied: bool = False  # the client lacks the permission for this lease


class Keeper:
    """It has one thread or task while there are leases, and one for each renewal under way. It takes no
    lock, and runs none of the program's code, such as a log handler, where that could delay a renewal."""

    def __init__(self, nodes: Nodes, driver: Driver) -> None:
        """The driver is the keeper's own, so that closing it ends only the keeper's tasks."""
        self.driver = driver
        self._nodes = nodes
        self._grants: dict[Grant, _Schedule] = {}
        self._alarm = driver.alarm()
        self._running = threading.Lock()  # the thread or task takes it itself, and nobody waits for it
        self._wakes_at = math.inf
        self._batch_size = _MAX_BATCH
        self._batch_size_ends = -math.inf

    def add(self, grant: Grant) -> None:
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
        while self._grants and self._running.acquire(blocking=False):
            try:
                while self._grants:
                    self._wakes_at = math.inf  # a grant that is added during the step rings the alarm
                    seconds = await self._step()
                    self._wakes_at = clock.monotonic() + seconds
                    await self._alarm.wait(seconds)
            finally:
                self._running.release()
                self._nodes.pacing.get().renewal_seconds = 0.0

    async def _step(self) -> float:
        """Starts what is due, and says in how many seconds to call it again."""
        now = clock.clocks()
        pause = _TICK_SECONDS
        lost: list[Grant] = []
        awaited: set[Renewal] = set()
        bands: dict[tuple[int, bool], list[tuple[float, Grant]]] = {}
        for grant, schedule in self._grants.copy().items():
            if grant.expire(now):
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
            if due_in <= grant.ttl / 6:  # so that leases which were acquired one by one come to share a request
                # A short TTL must not set the pace for long ones, and a node refuses a whole batch for one denied lease.
                bands.setdefault((math.frexp(grant.ttl)[1], schedule.denied), []).append((due_in, grant))
        batches = [batch for band in bands.values() for batch in self._due_batches(band)]
        batches.sort(key=lambda batch: batch[0].deadline)
        for batch in batches[: max(0, _MAX_AWAITED - len(awaited))]:
            await self._start(Renewal(self._nodes, batch, alone=len(batches) + len(awaited) <= _MAX_AWAITED))
        if lost and not self.driver.spawn(functools.partial(_report, lost), "fencepost reports losses"):
            await _report(lost)
        self._nodes.pacing.get().keep_warm()
        return min(pause, self._nodes.refresh())

    def _due_batches(self, band: list[tuple[float, Grant]]) -> Iterator[list[Grant]]:
        band.sort(key=lambda item: item[0])
        size = self._batch_size if clock.monotonic() < self._batch_size_ends else _MAX_BATCH
        batch: list[Grant] = []
        room = 0
        for due_in, grant in band:
            needed = 2 * len(grant.name.encode()) + 64  # JSON at most doubles a name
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
        for grant in renewal.grants:
            if schedule := self._grants.get(grant):
                schedule.awaited = renewal
                if not schedule.failures:
                    schedule.began = clock.monotonic()
        overdue = functools.partial(self._schedule_next, renewal)
        if not self.driver.spawn(functools.partial(self._renew, renewal, overdue), "fencepost renews leases"):
            await self._renew(renewal, None)  # out of threads, so the next attempt can't start until this one has ended

    async def _renew(self, renewal: Renewal, overdue: Callable[[Error], None] | None) -> None:
        error = None
        is_retry = all(grant.failure for grant in renewal.grants)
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
        elif isinstance(error, Refused) and error.status == 404 and not error.code:
            self._nodes.waiters.get().warn("a renewal has failed, and is retried", str(error))
        if error:
            log.log(logging.DEBUG if is_retry else logging.INFO, "renewing %d leases failed: %s", len(renewal.grants), error)

    def _schedule_next(self, renewal: Renewal, error: Error | None) -> None:
        """After a failure, the next attempt comes at once while there are nodes that were not asked, and else after a pause."""
        addresses = len(self._nodes.all())
        jitter = random.uniform(0.5, 1.0)
        now = clock.clocks()[0]
        for grant in renewal.grants:
            schedule = self._grants.get(grant)
            if schedule is None or schedule.awaited is not renewal:
                continue
            self._nodes.pacing.get().renewal_seconds = clock.monotonic() - schedule.began
            schedule.failures = schedule.failures + 1 if error else 0
            beyond = min(schedule.failures - max(addresses, 1), 4)
            pause = jitter * min(0.05 * 2**beyond, _MAX_PAUSE_SECONDS, grant.ttl / 12) if beyond >= 0 else 0.0
            schedule.retry_at = now + pause
            schedule.denied = schedule.denied and error is not None
            if error:
                grant.renewal_failed(error)
            schedule.awaited = None
        self._alarm.ring()

    async def _adapt(self, grants: Sequence[Grant], refused: Refused) -> None:
        """Changes the batches after a refusal that may concern only the batch, and not each of its leases."""
        if refused.code == "forbidden":
            await self._find_denied(grants)
        elif refused.status in (400, 403, 404, 405, 413):  # such as from a proxy that limits paths or sizes
            self._batch_size = len(grants) // 2 if refused.status == 413 else 1
            self._batch_size_ends = clock.monotonic() + _SMALL_BATCH_SECONDS

    async def _find_denied(self, grants: Sequence[Grant]) -> None:
        request = Request("GET", "/v1/whoami", expect="acquire", patience=0, max_attempt_seconds=attempt_seconds(grants), priority=Priority.HOLDER)
        try:
            allowed = tuple((await Call(self._nodes, request).run()).response.document["acquire"] or ())
        except Error:
            return  # it is asked again after the next refusal
        for grant in grants:
            if schedule := self._grants.get(grant):
                schedule.denied = not grant.name.startswith(allowed)


async def _report(lost: Sequence[Grant]) -> None:
    for grant in lost:
        grant.report()
