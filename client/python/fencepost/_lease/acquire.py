"""Asking for a lease, standing in its queue, and leaving that."""

from __future__ import annotations

import dataclasses
import json
import math
import os
import random
import socket
from collections.abc import Callable, Mapping
from typing import Any

from .. import _limits as limits
from .._arguments import check_index, check_seconds, path_of
from .._cluster.calls import Answer, Call, Request
from .._cluster.nodes import Nodes
from .._cluster.waiters import POLL_SECONDS
from .._errors import Error, NoDescriptor, Refused, Unavailable, log
from .._runtime.clock import monotonic
from .._runtime.descriptors import Priority

_WOULD_QUEUE = "lease_held", "slots_differ"  # refusals of a request that would have queued if it had waited


@dataclasses.dataclass(frozen=True)
class Terms:
    """What an acquire asks for. The cluster checks the ranges."""

    ttl: float
    wait: float
    holder: str | None
    slots: int
    take: int
    grace: float
    metadata: Mapping[str, str] | None

    def __post_init__(self) -> None:
        check_seconds("wait", self.wait)
        for what, seconds in ("ttl", self.ttl), ("grace", self.grace):
            if math.isinf(check_seconds(what, seconds)):
                raise ValueError(f"{what} must be finite")
        if self.grace < 0:
            raise ValueError("grace must not be negative")
        for what, count in ("slots", self.slots), ("take", self.take):
            if check_index(what, count) == 0:
                raise ValueError(f"{what} must be at least 1")
        metadata = {} if self.metadata is None else self.metadata
        if not isinstance(metadata, Mapping) or not all(isinstance(text, str) for item in metadata.items() for text in item):
            raise TypeError("metadata must be a mapping from str to str")
        object.__setattr__(self, "metadata", dict(metadata))  # a retry must send the same

    def holder_label(self) -> str:
        return self.holder or f"{socket.gethostname()}/{os.getpid()}"

    def fields(self) -> dict[str, Any]:
        """The body of the request, without the wait."""
        optional = {
            "slots": self.slots if self.slots != 1 else None,
            "take": self.take if self.take != 1 else None,
            "grace_ms": math.ceil(self.grace * 1000),
            "metadata": self.metadata,
        }
        return {"holder": self.holder_label(), "ttl_ms": math.ceil(self.ttl * 1000), **{name: value for name, value in optional.items() if value}}

    def cleanup_seconds(self) -> float:
        """For how long to retry a release or a cancel. After the TTL, the cluster has done it."""
        return max(2 * limits.ATTEMPT_SECONDS, min(self.ttl, limits.CLEANUP_SECONDS))


class Acquisition:
    """Whoever gives up before using the grant, by Ctrl-C or cancellation too, has to call cancel."""

    def __init__(self, nodes: Nodes, name: str, terms: Terms) -> None:
        self.began = monotonic()
        self.end = self.began + terms.wait
        self.on_queueing: Callable[[], None] | None = None  # called once, if the lease is not free
        self._nodes = nodes
        self._name = name
        self._terms = terms
        self._last: tuple[Call, str] | None = None  # with its key, while it may have a place or a grant

    async def run(self) -> Answer:
        """Stands in the queue until the end of the wait."""
        await self._nodes.await_lookups()
        # A node doesn't say that a request has begun to queue. Only a request that doesn't wait shows it.
        queue = self.on_queueing is None
        stretch = 1
        while True:
            request = self._request(queue and monotonic() < self.end, stretch)
            call = Call(self._nodes, request)
            self._last = call, request.key
            try:
                return await call.run()
            except NoDescriptor as e:
                queue = not await self._await_turn(e)
            except Refused as e:
                self._last = None
                if e.code not in ("cancelled", "lease_lost", *_WOULD_QUEUE) or monotonic() >= self.end:
                    raise
                if e.code in _WOULD_QUEUE and self.on_queueing:
                    self.on_queueing()
                    self.on_queueing = None
                # If we were out of touch for so long that our place, or even our lease, is gone: to the end of the queue.
                queue = self.on_queueing is None
                stretch = request.stretch  # or a slow waiter would lose each new place, too
            except Unavailable:
                self._last = None
                raise

    def _request(self, queue: bool, stretch: int) -> Request:
        fields = self._terms.fields()

        def body() -> bytes:
            left = min(max(0.0, self.end - monotonic()), limits.LONGEST_WAIT_SECONDS) if queue else 0.0
            return json.dumps({**fields, "wait_ms": math.ceil(left * 1000)}).encode()

        path = path_of("leases", self._name, "acquire")
        priority = Priority.WAITER if queue else Priority.NORMAL
        return Request("POST", path, body, expect="expires_in_ms", queue_until=self.end, stretch=stretch, priority=priority, awaits_route=math.isinf(self.end))

    async def _await_turn(self, shortage: NoDescriptor) -> bool:
        """Waits outside the queue. True: ask now whether the lease is free, or waiters for other leases could starve this one."""
        waiters = self._nodes.waiters.get()
        waiters.warn("a waiter has no place in its queue yet", str(shortage))
        if waiters.may_poll(self._name):
            return True
        await self._nodes.driver.sleep(min(random.uniform(0.5, 1.5) * POLL_SECONDS, max(0.0, self.end - monotonic())))
        return False

    def forget(self) -> None:
        """Notes that the grant was released."""
        self._last = None

    async def cancel(self, patience: float) -> None:
        """Ends the wait, or releases what was granted."""
        if self._last is None or not self._last[0].unknown:
            return
        path = path_of("leases", self._name, "cancel")
        request = Request("POST", path, lambda: b"{}", key=self._last[1], expect="cancelled", patience=patience, priority=Priority.HOLDER)
        try:
            await Call(self._nodes, request).run()
        except Error as e:
            log.warning("an acquire of lease %s was not cancelled: %s", self._name, e)
        self._last = None
