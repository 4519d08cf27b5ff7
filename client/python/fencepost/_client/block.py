"""One with block: from the acquire to the release."""

from __future__ import annotations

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

# The grants of the blocks that the running code is in. A task inherits them from the one that started it.
# A context outlives its blocks, so it must not keep their grants.
_enclosing: contextvars.ContextVar[tuple[weakref.ref[Grant], ...]] = contextvars.ContextVar("fencepost.enclosing", default=())


class Block:
    """An exception, such as that of a signal handler, can come between any two steps. So making a Block has
    no effect, each step is recorded before it is taken, and stop and release undo what is recorded.
    Both can be repeated."""

    def __init__(self, session: Session, name: str, terms: Terms, hooks: Sequence[Hooks]) -> None:
        self.session = session
        self.grant: Grant | None = None
        self.oldest_token = 0
        self.keeper: Keeper | None = None
        self._name = name
        self._terms = terms
        self._hooks = HookQueue(hooks)
        self._acquisition = Acquisition(session.nodes, name, terms)
        self._nested = terms.wait > 0 and _is_inside(name)
        if self._nested or self._hooks.has("waiting"):
            self._acquisition.on_queueing = self._queueing

    def _queueing(self) -> None:
        self._hooks.call("waiting", self._name)
        if self._nested:
            log.warning("this code is waiting for a lease that it holds: %s. Leases are not reentrant, so it waits until the outer block ends", self._name)

    async def acquire(self) -> Grant:
        nodes = self.session.nodes
        while True:
            answer = await self._acquisition.run()
            granted = answer.response.document
            lasts = (granted["expires_in_ms"] + granted.get("waited_ms", 0)) / 1000
            grant = self.grant = Grant(nodes, self._name, granted["token"], self._terms.ttl, answer.sent, lasts)
            grant.cluster = answer.response.headers.get("fencepost-cluster", "")
            self.oldest_token = granted.get("oldest_token", grant.token)
            lost = grant.loss()
            if not lost:
                return grant
            await nodes.driver.finish(lambda: self.release(self._terms.cleanup_seconds()))  # the answer was too late, or read too late
            if monotonic() >= self._acquisition.end:
                raise lost
            log.warning("lease %s had run out when it arrived; waiting again", self._name)

    def keep(self, grant: Grant, lease: object) -> None:
        """Starts the renewals."""
        grant.begin(lease, self._hooks, monotonic() - self._acquisition.began)
        self.keeper = self.session.keeper()
        self.keeper.add(grant)
        _enclosing.set(tuple(map(weakref.ref, [*_enclosing_grants(), grant])))

    def stop(self) -> LeaseLost | None:
        """Ends the work and the renewals. Returns the loss, if that came first."""
        if self.grant is None:
            return None
        lost = self.grant.stop()
        if self.keeper:
            self.keeper.remove(self.grant)
        return lost

    async def release(self, patience: float) -> LeaseLost | None:
        """Gives back the grant, or the place in the queue. Returns a loss that only the cluster knew of."""
        grant = self.grant
        if grant is None:
            await self._acquisition.cancel(patience)
            return None
        if grant.cluster_replaced:
            self._acquisition.forget()
            self.grant = None
            return None
        body = json.dumps({"token": grant.token}).encode()
        path = path_of("leases", self._name, "release")
        request = Request("POST", path, lambda: body, key=grant.release_key, expect="released", patience=patience, priority=Priority.HOLDER)
        lost = None
        try:
            answer = await Call(self.session.nodes, request).run()  # also if it counts as lost here: the cluster may think otherwise
        except Error as e:
            log.warning("lease %s was not released, so it ends by its TTL: %s", self._name, e)
        else:
            if not answer.response.document["released"] and grant.left() > 0:
                lost = LeaseLost(f"lease {self._name} (token {grant.token}) had ended before it was released")
                grant.report_loss("it had ended before it was released", lost)
        grant.report_release()
        self._acquisition.forget()
        self.grant = None
        return lost


def _enclosing_grants() -> list[Grant]:
    grants = (reference() for reference in _enclosing.get())
    return [grant for grant in grants if grant and not grant.ended]


def _is_inside(name: str) -> bool:
    """Whether the caller runs under this lease: in its block, or as the job of 'fencepost lock'."""
    return os.environ.get("FENCEPOST_LEASE") == name or any(grant.name == name and grant.left() > 0 for grant in _enclosing_grants())
