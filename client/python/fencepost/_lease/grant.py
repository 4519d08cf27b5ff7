"""The client's record of an acquired lease: its deadline, when its next renewal is due, and how it has ended.

A grant ends either by a loss, or because the "work" (the body of the `with` block) has finished. Times are
clock.Instants: pairs of a monotonic and a wall clock reading. The client's deadline is earlier than the cluster's by a
margin, which is limits.MARGIN of the TTL.

A First is a write-once value: offer() stores a value and returns True only for the first caller. clock.until(a, b) is
the seconds from b to a. To "report" a grant's end is to call its `lost` or `released` hook, and to log a loss."""

import os
from collections.abc import Callable

from .. import _limits as limits
from .._cluster.causes import Causes
from .._cluster.nodes import Nodes
from .._errors import Error, LeaseLost, log
from .._hooks import HookQueue
from .._http.endpoints import Address
from .._runtime import clock
from .._runtime.process import First, PerProcess

_RELEASED = "it was released"  # the reason for the end of a grant that was not lost

_held: PerProcess[dict[Grant, None]] = PerProcess(dict)  # the grants whose work is running; the dict serves as a set


def held() -> list[Grant]:
    """Returns the grants that this process currently holds, through any client."""
    return [grant for grant in _held.get().copy() if not grant.ended]


class Grant:
    """One grant of a lease. Any thread may use it, and so may a signal handler.

    The first reason for its end is final, so a renewal that succeeds just after the loss can't revive it."""

    def __init__(self, nodes: Nodes, name: str, token: int, ttl: float, sent: clock.Instant, lasts: float) -> None:
        """Creates a grant that the cluster keeps for `lasts` seconds after `sent`, the time at which the acquire was
        sent."""
        self.nodes = nodes  # the client's view of the cluster that granted the lease
        self.name = name
        self.token = token
        self.ttl = ttl
        self.pid = os.getpid()
        # The idempotency key of the release, so that a release that is sent again after an interrupt gets the same
        # answer.
        self.release_key = os.urandom(16).hex()
        self.cluster = ""  # the id of the cluster that granted the lease; "" if the answer had none
        self.cluster_replaced = False  # a different cluster has answered, where the token may belong to another holder
        self.lease: object = None  # the Lease or AsyncLease that the hooks receive
        self.failure: Error | None = None  # why the latest renewal failed; None after a success
        self.causes = Causes(nodes)  # the failures of the renewals since the last success
        self.unanswered: dict[Address, float] = {}  # since the last success: when a renewal went to each address that timed out
        self.on_loss: Callable[[], None] = _do_nothing  # called when the lease is lost, in any thread
        self.renewed = sent  # when the newest successful acquire or renewal was sent
        self.renewed_before = sent  # the previous value of renewed; an open attempt that is older than this is abandoned
        self._hooks: HookQueue | None = None  # set from the start of the work until the grant's end is reported
        self._end: First[str] = First()  # why the grant has ended; unset while it is held
        self._loss_type = LeaseLost  # the class of the error that the work gets after a loss
        self._loss_reported = False  # a loss has been reported, perhaps one that only the release discovered
        self._reported: First[bool] = First()  # set by the one caller that gets to call the lost or released hook
        self._count_from(sent, lasts)

    def _count_from(self, sent: clock.Instant, lasts: float) -> None:
        """Sets the deadline, and the time at which the next renewal is due, for a lease that ends `lasts` seconds after
        `sent`.

        A renewal is due when two thirds of the TTL are left, and at the latest a third of the TTL from now. It may be
        due immediately, because a retried acquire can return a lease that was granted some time ago."""
        self.deadline = clock.after(sent, lasts - limits.MARGIN * self.ttl)
        due = clock.after(sent, lasts - self.ttl * 2 / 3)
        latest = clock.after(clock.clocks(), self.ttl / 3)
        self.due = min(due[0], latest[0]), min(due[1], latest[1])  # the earlier time, on each of the two clocks

    def extend(self, sent: clock.Instant, lasts: float) -> None:
        """Applies a successful renewal that was sent at `sent`, and keeps the lease for `lasts` seconds from then.

        It never shortens the lease. It does nothing if the deadline has already passed."""
        now = clock.clocks()
        if self.expire(now):
            return
        self.failure = None
        self.causes.clear()
        if sent > self.renewed:
            self.renewed_before = self.renewed
            self.renewed = sent
        # Apply the renewal only if its deadline is later than the current one.
        if clock.until(sent, now) + lasts - limits.MARGIN * self.ttl > clock.until(self.deadline, now):
            self._count_from(sent, lasts)
        self.due = max(self.due, clock.after(sent, self.ttl / 12))  # leave at least a twelfth of the TTL between two renewals

    def check_cluster(self, cluster: str) -> None:
        """Ends the grant if cluster, the id in an answer, differs from the id of the cluster that granted the lease.

        A new cluster may issue the old tokens again, so this token may be another holder's there."""
        if cluster and self.cluster and cluster != self.cluster:
            self.cluster_replaced = True
            self.end("the cluster was replaced by a new one")

    @property
    def ended(self) -> bool:
        return self._end.value is not None

    def left(self) -> float:
        """Returns the seconds until the deadline, which are negative once it has passed."""
        return clock.until(self.deadline, clock.clocks())

    def expire(self, now: clock.Instant) -> bool:
        """Ends the grant if its deadline has passed. Returns whether the grant has ended, now or earlier."""
        if not self.ended and clock.until(self.deadline, now) <= 0:
            cause = self.causes if self.causes.error() else self.failure  # a renewal can also fail before it has picked a node
            self.end("it could not be renewed in time" + (f": {cause}" if cause else ""))
        return self.ended

    def end(self, why: str) -> None:
        """Marks the grant as lost and calls on_loss, unless it has already ended.

        It runs none of the program's code, such as hooks or log handlers. report does that."""
        if self._end.offer(why):
            self.on_loss()

    def lose(self, why: str, loss_type: type[LeaseLost] = LeaseLost) -> None:
        """Marks the grant as lost, and reports the loss. loss_type is the class of the error that the work will get."""
        if not self.ended:
            self._loss_type = loss_type
        self.end(why)
        self.report()

    def loss(self) -> LeaseLost | None:
        """Returns the error that says why the lease can't be used, or None if it is held. It also reports a new loss."""
        if os.getpid() != self.pid:
            return held_elsewhere(self.name, self.token, self.pid)
        if not self.expire(clock.clocks()):
            return None
        self.report()
        return self._error()

    def was_lost(self) -> bool:
        """Reports whether the grant has ended by a loss, and not by its release. A forked child knows only of a loss
        before the fork."""
        if os.getpid() == self.pid and not self.ended:
            self.expire(clock.clocks())
        return self._loss_reported or self._end.value not in (None, _RELEASED)

    def _error(self) -> LeaseLost:
        return self._loss_type(f"lease {self.name} (token {self.token}) is not held: {self._end.value}")

    def begin(self, lease: object, hooks: HookQueue, waited: float) -> None:
        """Calls the `acquired` hook as the work starts. From now on, the grant's end is reported. waited is how long
        the acquire took."""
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
        """Ends the grant because the work has finished. Returns the error if the lease was lost before that. It sends
        no release."""
        self.expire(clock.clocks())
        self._end.offer(_RELEASED)
        self.on_loss = _do_nothing  # drop the reference to the work's task
        _held.get().pop(self, None)
        self.report()
        return None if self._end.value == _RELEASED else self._error()

    def report(self) -> None:
        """If the grant is lost, logs that and calls the `lost` hook. Each loss is reported only once."""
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
        """Returns the hooks to the first caller, and None to all later ones, so that the grant's end is reported once.

        The grant drops its reference to the hooks, because they keep the holder's contextvars context alive, and that
        context may refer to an earlier lease."""
        hooks = self._hooks
        if hooks is None or not self._reported.offer(True):
            return None
        self._hooks = None
        return hooks


def _do_nothing() -> None:
    pass


def held_elsewhere(name: str, token: int, pid: int) -> LeaseLost:
    """Returns the error for a child process that tries to use the lease of its parent, process pid."""
    return LeaseLost(f"lease {name} (token {token}) is held by process {pid}, and not by its child {os.getpid()}")
