"""The steps of one `with Lease(...)` block: acquire the lease, start its renewals, stop them, and release it.

Lease and AsyncLease both use Block. It relies on the package _lease, where an Acquisition asks for the lease, a Grant
tracks the lease once it is granted, and a Keeper renews it. The "work" is the body of the `with` block."""

import contextvars
import json
import os
import weakref
from collections.abc import Sequence

from .._arguments import path_of
from .._cluster.calls import Call, Request
from .._errors import Error, LeaseLost, log
from .._hooks import HookQueue, Hooks
from .._lease.acquire import Acquisition, Terms
from .._lease.grant import Grant
from .._lease.keeper import Keeper
from .._runtime.clock import monotonic
from .._runtime.descriptors import Priority
from .config import Session

# The grants of the `with` blocks that enclose the running code. An asyncio task inherits them from its creator. The
# references are weak, because a context can outlive its blocks, and must not keep their grants alive.
_enclosing: contextvars.ContextVar[tuple[weakref.ref[Grant], ...]] = contextvars.ContextVar("fencepost.enclosing", default=())


class Block:
    """One `with` block. The caller calls acquire and keep before the work, and stop and release after it.

    An exception, such as one from a signal handler, can interrupt the code between any two steps. So the constructor
    has no side effects, each step is recorded before it is taken, and stop and release undo whatever is recorded. Both
    are safe to call again."""

    def __init__(self, session: Session, name: str, terms: Terms, hooks: Sequence[Hooks]) -> None:
        self.session = session  # the client's view of the cluster (nodes), and its Keepers
        self.grant: Grant | None = None  # None before the lease is granted, and after its release
        self.oldest_token = 0  # the lowest token among the lease's holders at the time of the grant
        self.keeper: Keeper | None = None  # None until the renewals start
        self._name = name
        self._terms = terms  # the options of the acquire, such as ttl and wait
        self._hooks = HookQueue(hooks)
        self._acquisition = Acquisition(session.nodes, name, terms)
        # True if the caller already holds this lease, and would now wait for it, and so for itself.
        self._nested = terms.wait > 0 and _is_inside(name)
        if self._nested or self._hooks.has("waiting"):
            self._acquisition.on_queueing = self._queueing

    def _queueing(self) -> None:
        """Called once, when the acquire finds that it has to wait in the lease's queue."""
        self._hooks.call("waiting", self._name)
        if self._nested:
            log.warning("this code is waiting for a lease that it holds: %s. Leases are not reentrant, so it waits until the outer block ends", self._name)

    async def acquire(self) -> Grant:
        """Acquires the lease, and returns a grant that has not expired.

        A grant can already be expired when its answer arrives, or when this process gets to read the answer. Such a
        grant is released. The acquire then starts again, or raises LeaseLost if the wait has timed out."""
        nodes = self.session.nodes
        while True:
            answer = await self._acquisition.run()
            granted = answer.response.document
            # The lease's lifetime in seconds, counted from when the request was sent. It includes the time in the queue
            # (C5).
            lasts = (granted["expires_in_ms"] + granted.get("waited_ms", 0)) / 1000
            grant = self.grant = Grant(nodes, self._name, granted["token"], self._terms.ttl, answer.sent, lasts)
            grant.cluster = answer.response.headers.get("fencepost-cluster", "")
            self.oldest_token = granted.get("oldest_token", grant.token)
            lost = grant.loss()  # None unless the grant has already expired
            if not lost:
                return grant
            # finish completes the release even if the task is cancelled meanwhile.
            await nodes.driver.finish(lambda: self.release(self._terms.cleanup_seconds()))
            if monotonic() >= self._acquisition.end:  # the wait has timed out
                raise lost
            log.warning("lease %s had run out when it arrived; waiting again", self._name)

    def keep(self, grant: Grant, lease: object) -> None:
        """Starts renewing the grant, and calls the `acquired` hook. lease is the Lease or AsyncLease that the hooks
        receive."""
        grant.begin(lease, self._hooks, monotonic() - self._acquisition.began)  # the last argument is how long the acquire took
        self.keeper = self.session.keeper()
        self.keeper.add(grant)
        _enclosing.set(tuple(map(weakref.ref, [*_enclosing_grants(), grant])))

    def stop(self) -> LeaseLost | None:
        """Marks the work as finished, and stops the renewals. Returns the error if the lease was lost before that."""
        if self.grant is None:
            return None
        lost = self.grant.stop()
        if self.keeper:
            self.keeper.remove(self.grant)
        return lost

    async def release(self, patience: float) -> LeaseLost | None:
        """Releases the lease, or cancels the acquire if no grant has arrived. It retries for patience seconds.

        Returns a LeaseLost if the client still counted on the lease, but the cluster answers that it had already ended.
        A failed release is only logged."""
        grant = self.grant
        if grant is None:
            await self._acquisition.cancel(patience)
            return None
        # A different cluster now answers at our endpoints. It may have given this token to another holder, whose lease
        # a release would end. So send no release (C7).
        if grant.cluster_replaced:
            # Make sure that a second call sends no cancel either.
            self._acquisition.forget()
            self.grant = None
            return None
        body = json.dumps({"token": grant.token}).encode()
        path = path_of("leases", self._name, "release")
        # key is the idempotency key, and expect names a field that a node's answer has. Priority.HOLDER gets a
        # connection even when file descriptors are scarce.
        request = Request("POST", path, lambda: body, key=grant.release_key, expect="released", patience=patience, priority=Priority.HOLDER)
        lost = None
        try:
            # Release even a lost lease: the cluster may still count it as live.
            answer = await Call(self.session.nodes, request).run()
        except Error as e:
            log.warning("lease %s was not released, so it ends by its TTL: %s", self._name, e)
        else:
            # The cluster had nothing to release, although the client's own deadline has not passed.
            if not answer.response.document["released"] and grant.left() > 0:
                lost = LeaseLost(f"lease {self._name} (token {grant.token}) had ended before it was released")
                grant.report_loss("it had ended before it was released", lost)
        grant.report_release()  # calls the `released` hook, unless a loss was reported
        self._acquisition.forget()
        self.grant = None
        return lost


def _enclosing_grants() -> list[Grant]:
    """Returns the grants of the enclosing `with` blocks that are still held."""
    grants = (reference() for reference in _enclosing.get())
    return [grant for grant in grants if grant and not grant.ended]


def _is_inside(name: str) -> bool:
    """Reports whether the caller already holds the named lease, in an enclosing `with` block or as the job of
    `fencepost lock`."""
    return os.environ.get("FENCEPOST_LEASE") == name or any(grant.name == name and grant.left() > 0 for grant in _enclosing_grants())
