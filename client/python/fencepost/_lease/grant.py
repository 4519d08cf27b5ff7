"""One grant of a lease: its deadline, when its renewal is due, and how it ends."""

from __future__ import annotations

import os
from collections.abc import Callable

from .. import _limits as limits
from .._cluster.nodes import Nodes
from .._errors import Error, LeaseLost, log
from .._hooks import HookQueue
from .._runtime import clock
from .._runtime.process import First, PerProcess

_RELEASED = "it was released"

_held: PerProcess[dict[Grant, None]] = PerProcess(dict)


def held() -> list[Grant]:
    """The grants that this process holds, of all clients."""
    return [grant for grant in _held.get().copy() if not grant.ended]


class Grant:
    """Any thread can use it, and so can a signal handler. The first cause of its end is final, so a
    renewal that crosses the loss can't bring it back."""

    def __init__(self, nodes: Nodes, name: str, token: int, ttl: float, sent: clock.Instant, lasts: float) -> None:
        """It lasts for so many seconds from when its request was sent."""
        self.nodes = nodes
        self.name = name
        self.token = token
        self.ttl = ttl
        self.pid = os.getpid()
        self.release_key = os.urandom(16).hex()  # a release that is repeated after an interrupt gets the first one's answer
        self.cluster = ""  # the id of the one that has granted it, if that was told
        self.cluster_replaced = False  # the token may now be another holder's
        self.lease: object = None  # for the hooks
        self.failure: Error | None = None  # of the last renewal
        self.on_loss: Callable[[], None] = _do_nothing  # any thread may call it
        self.renewed = sent  # when the newest request was sent that has succeeded
        self.renewed_before = sent  # likewise, the one before it
        self._hooks: HookQueue | None = None  # from the start of the work until its end is reported
        self._end: First[str] = First()
        self._loss_type = LeaseLost
        self._loss_reported = False  # also one that only the release has found
        self._reported: First[bool] = First()
        self._count_from(sent, lasts)

    def _count_from(self, sent: clock.Instant, lasts: float) -> None:
        """A renewal is due when a third of the TTL is used. A repeated acquire can get a lease that has used more."""
        self.deadline = clock.after(sent, lasts - limits.MARGIN * self.ttl)
        due = clock.after(sent, lasts - self.ttl * 2 / 3)
        latest = clock.after(clock.clocks(), self.ttl / 3)
        self.due = min(due[0], latest[0]), min(due[1], latest[1])

    def extend(self, sent: clock.Instant, lasts: float) -> None:
        """Takes the answer to a renewal. It never shortens the lease, and comes too late after the deadline."""
        now = clock.clocks()
        if self.expire(now):
            return
        self.failure = None
        if sent > self.renewed:
            self.renewed_before = self.renewed
            self.renewed = sent
        if clock.until(sent, now) + lasts - limits.MARGIN * self.ttl > clock.until(self.deadline, now):
            self._count_from(sent, lasts)
        self.due = max(self.due, clock.after(sent, self.ttl / 12))

    def check_cluster(self, cluster: str) -> None:
        """Ends the grant if a new cluster has answered its renewal, because that issues old tokens again."""
        if cluster and self.cluster and cluster != self.cluster:
            self.cluster_replaced = True
            self.end("the cluster was replaced by a new one")

    @property
    def ended(self) -> bool:
        return self._end.value is not None

    def left(self) -> float:
        return clock.until(self.deadline, clock.clocks())

    def expire(self, now: clock.Instant) -> bool:
        """Ends the grant if its time is up. True: it has ended, now or before."""
        if not self.ended and clock.until(self.deadline, now) <= 0:
            self.end("it could not be renewed in time" + (f": {self.failure}" if self.failure else ""))
        return self.ended

    def end(self, why: str) -> None:
        """Marks the grant as lost, and tells the work. It runs none of the program's code; report does that."""
        if self._end.offer(why):
            self.on_loss()

    def lose(self, why: str, loss_type: type[LeaseLost] = LeaseLost) -> None:
        if not self.ended:
            self._loss_type = loss_type
        self.end(why)
        self.report()

    def loss(self) -> LeaseLost | None:
        """Why the lease can't be used, if so."""
        if os.getpid() != self.pid:
            return held_elsewhere(self.name, self.token, self.pid)
        if not self.expire(clock.clocks()):
            return None
        self.report()
        return self._error()

    def was_lost(self) -> bool:
        """Whether it has ended other than by its release. A forked child knows only of a loss before the fork."""
        if os.getpid() == self.pid and not self.ended:
            self.expire(clock.clocks())
        return self._loss_reported or self._end.value not in (None, _RELEASED)

    def _error(self) -> LeaseLost:
        return self._loss_type(f"lease {self.name} (token {self.token}) is not held: {self._end.value}")

    def begin(self, lease: object, hooks: HookQueue, waited: float) -> None:
        """Announces that the work starts. From now on, the end is reported."""
        self.lease = lease
        hooks.call("acquired", lease, waited)
        self._hooks = hooks
        _held.get()[self] = None

    def renewal_failed(self, error: Error) -> None:
        self.failure = error
        hooks = self._hooks
        if hooks and not self.ended:
            hooks.call("renewal_failed", self.lease, error)

    def stop(self) -> LeaseLost | None:
        """Ends the work. Returns the loss, if that came first."""
        self.expire(clock.clocks())
        self._end.offer(_RELEASED)
        self.on_loss = _do_nothing  # lets go of the work's task
        _held.get().pop(self, None)
        self.report()
        return None if self._end.value == _RELEASED else self._error()

    def report(self) -> None:
        """Logs a loss, and calls its hook, unless that was done."""
        why = self._end.value
        if why and why != _RELEASED:
            self.report_loss(why, self._error())

    def report_loss(self, why: str, error: LeaseLost) -> None:
        self._loss_reported = True
        if hooks := self._take_hooks():
            hooks.call("lost", self.lease, error)
            log.warning("lease lost: %s (token %d): %s", self.name, self.token, why, extra={"lease": self.name, "token": self.token})

    def report_release(self) -> None:
        if hooks := self._take_hooks():
            hooks.call("released", self.lease)

    def _take_hooks(self) -> HookQueue | None:
        """Only one caller gets them. The grant lets go of them, because they have the holder's context, which may have an earlier lease."""
        hooks = self._hooks
        if hooks is None or not self._reported.offer(True):
            return None
        self._hooks = None
        return hooks


def _do_nothing() -> None:
    pass


def held_elsewhere(name: str, token: int, pid: int) -> LeaseLost:
    return LeaseLost(f"lease {name} (token {token}) is held by process {pid}, and not by its child {os.getpid()}")
