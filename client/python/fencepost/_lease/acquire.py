"""Acquires a lease: sends the request, waits in the lease's queue, and cancels an acquire that is abandoned.

A Call (_cluster/calls.py) sends one Request, with all its retries, under one idempotency key.

A waiting acquire keeps a connection open. If the process has too few file descriptors for that, the Call raises
NoDescriptor, and the waiter "polls": it asks for the lease from time to time, without joining the queue."""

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

# The codes with which the cluster refuses an acquire that it would have queued, had the acquire been ready to wait.
_WOULD_QUEUE = "lease_held", "slots_differ"


@dataclasses.dataclass(frozen=True)
class Terms:
    """The options of an acquire, as Lease describes them. Times are in seconds. The cluster checks their exact ranges."""

    ttl: float
    wait: float
    holder: str | None
    slots: int  # how many slots the lease has, for holders to share
    take: int  # how many of them this holder needs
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
        object.__setattr__(self, "metadata", dict(metadata))  # copy it, because every retry must send the same body

    def holder_label(self) -> str:
        return self.holder or f"{socket.gethostname()}/{os.getpid()}"

    def fields(self) -> dict[str, Any]:
        """Returns the JSON fields of the request, except wait_ms. Options that have their default value are left out."""
        optional = {
            "slots": self.slots if self.slots != 1 else None,
            "take": self.take if self.take != 1 else None,
            "grace_ms": math.ceil(self.grace * 1000),
            "metadata": self.metadata,
        }
        return {"holder": self.holder_label(), "ttl_ms": math.ceil(self.ttl * 1000), **{name: value for name, value in optional.items() if value}}

    def raise_in_seconds(self, refused: Refused) -> None:
        """If the cluster has refused ttl or grace, which it counts in milliseconds, raises that refusal with the seconds
        that the caller gave."""
        for name, seconds in ("ttl", self.ttl), ("grace", self.grace):
            if refused.problem.get("field") == f"{name}_ms":
                detail = f"{refused.problem.get('detail')}, and {name}={seconds} is in seconds"
                raise Refused(refused.status, {**refused.problem, "detail": detail}) from None

    def cleanup_seconds(self) -> float:
        """Returns how long to retry a release or a cancel. Retrying beyond the TTL gains little, because the lease has
        then expired."""
        # Use the TTL, but at most CLEANUP_SECONDS (10 s), and at least the time for two attempts.
        return max(2 * limits.ATTEMPT_SECONDS, min(self.ttl, limits.CLEANUP_SECONDS))


class Acquisition:
    """The requests that acquire one lease.

    A caller that gives up before it uses the grant must call cancel, also after Ctrl-C or the cancellation of its task.
    Otherwise the cluster may keep a place in the queue, or a grant, that nobody uses."""

    def __init__(self, nodes: Nodes, name: str, terms: Terms) -> None:
        self.began = monotonic()
        self.end = self.began + terms.wait  # when the wait times out, on the monotonic clock
        self.on_queueing: Callable[[], None] | None = None  # called once, when the lease turns out not to be free
        self._nodes = nodes
        self._name = name
        self._terms = terms
        # The latest call and its idempotency key, for as long as that call may have a place in the queue or a grant.
        self._last: tuple[Call, str] | None = None

    async def run(self) -> Answer:
        """Asks for the lease until it is granted or the wait times out, and returns the answer with the grant."""
        await self._nodes.await_lookups()  # waits briefly for DNS
        # queue says whether the next request may wait in the lease's queue. A node doesn't report that it has queued a
        # request. So if on_queueing is set, the first request doesn't wait, and its refusal shows that the lease is
        # taken.
        queue = self.on_queueing is None
        stretch = 1  # multiplies the timeout of each attempt; the Call doubles it in the request after a timeout
        while True:
            request = self._request(queue and monotonic() < self.end, stretch)
            call = Call(self._nodes, request)
            self._last = call, request.key
            try:
                return await call.run()
            except NoDescriptor as e:  # too few file descriptors are left to keep a waiting request open
                queue = not await self._await_turn(e)  # poll if it is our turn, and otherwise try to queue again
            except Refused as e:
                self._last = None
                self._terms.raise_in_seconds(e)
                # Give up if the refusal is not one that waiting can overcome, or if the wait has timed out.
                if e.code not in ("cancelled", "lease_lost", *_WOULD_QUEUE) or monotonic() >= self.end:
                    raise
                if e.code in _WOULD_QUEUE and self.on_queueing:
                    self.on_queueing()
                    self.on_queueing = None
                # Try again, at the end of the queue. "cancelled" and "lease_lost" mean that this client was out of
                # touch for so long that the cluster has dropped its place in the queue, or has even granted the lease
                # and ended it.
                queue = self.on_queueing is None
                stretch = request.stretch  # keep the longer timeouts, or a slow waiter would lose each new place, too
            except Unavailable:
                self._last = None
                raise

    def _request(self, queue: bool, stretch: int) -> Request:
        """Returns an acquire request with a new idempotency key. If queue is true, each attempt asks to wait for the
        time that is left."""
        fields = self._terms.fields()

        def body() -> bytes:
            left = min(max(0.0, self.end - monotonic()), limits.LONGEST_WAIT_SECONDS) if queue else 0.0
            return json.dumps({**fields, "wait_ms": math.ceil(left * 1000)}).encode()

        path = path_of("leases", self._name, "acquire")
        priority = Priority.WAITER if queue else Priority.NORMAL  # a WAITER may not use the last file descriptors
        # expect names a field that a node's answer has. awaits_route makes an endless wait retry after a proxy's 404.
        return Request("POST", path, body, expect="expires_in_ms", queue_until=self.end, stretch=stretch, priority=priority, awaits_route=math.isinf(self.end))

    async def _await_turn(self, shortage: NoDescriptor) -> bool:
        """Waits outside the lease's queue, because there is no file descriptor for a waiting request.

        Returns True immediately if it is this waiter's turn to poll: it should then send an acquire that doesn't wait.
        Without such polls, the waiters for other leases could keep all descriptors, and starve this one. Otherwise it
        sleeps for about a second, and returns False."""
        waiters = self._nodes.waiters.get()  # the rate limits that all waiters of this client share
        waiters.warn("a waiter has no place in its queue yet", str(shortage))
        if waiters.may_poll(self._name):
            return True
        await self._nodes.driver.sleep(min(random.uniform(0.5, 1.5) * POLL_SECONDS, max(0.0, self.end - monotonic())))
        return False

    def forget(self) -> None:
        """Records that the grant needs no more clean-up, so that cancel does nothing."""
        self._last = None

    async def cancel(self, patience: float) -> None:
        """Cancels the latest acquire, if the cluster may have applied it. It retries for patience seconds.

        The cluster finds the acquire by its idempotency key, and removes the waiter or releases the grant."""
        if self._last is None or not self._last[0].unknown:  # Call.unknown: an attempt may have been applied
            return
        path = path_of("leases", self._name, "cancel")
        request = Request("POST", path, lambda: b"{}", key=self._last[1], expect="cancelled", patience=patience, priority=Priority.HOLDER)
        try:
            await Call(self._nodes, request).run()
        except Error as e:
            log.warning("an acquire of lease %s was not cancelled: %s", self._name, e)
        self._last = None
