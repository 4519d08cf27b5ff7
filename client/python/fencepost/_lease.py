"""A lease from its acquisition to its release: waiting, the deadline, renewals and writes."""

from __future__ import annotations

import contextlib
import json
import math
import os
import socket
import threading
import time
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from . import _limits as limits
from ._arguments import check_name, check_seconds, path_of
from ._calls import Answer, Call, Request, clocks
from ._config import BaseClient
from ._errors import Error, LeaseLost, Refused, Unavailable, log
from ._hedge import Hedge


class BaseLease:
    def __init__(self, name: str, ttl: float, wait: float, holder: str | None, client: BaseClient) -> None:
        check_name(name)
        self._ttl, self._wait = check_seconds("ttl", ttl), check_seconds("wait", wait)
        if math.isinf(ttl):
            raise ValueError("ttl must be finite")
        self.name = name
        self.token = 0  # greater than that of every earlier holder
        self._client = client
        self._holder = holder or f"{socket.gethostname()}/{os.getpid()}"
        self._in_use = threading.Lock()  # from the beginning of a block to its end
        self._pid = os.getpid()  # of the holder
        self._lock = threading.Lock()  # guards deadline and ended
        self._deadline: tuple[float, ...] = ()  # on each clock
        self._ended = "it was not acquired"  # why; "": it is held

    def check(self) -> None:
        """Raises LeaseLost if the lease has ended. It only looks at the clock, so call it often."""
        if lost := self._loss():
            raise lost

    def _loss(self) -> LeaseLost | None:
        if os.getpid() != self._pid:  # look before taking the lock: the fork may have copied it locked
            return LeaseLost(f"lease {self.name} (token {self.token}) is held by process {self._pid}, and not by its child {os.getpid()}")
        with self._lock:
            if not self._ended and self._left() <= 0:
                self._ended = "it could not be renewed in time"
            return LeaseLost(f"lease {self.name} (token {self.token}) is not held: {self._ended}") if self._ended else None

    def _left(self) -> float:
        return min(end - now for now, end in zip(clocks(), self._deadline))

    def _until(self, answer: Answer) -> tuple[float, ...]:
        """When to give the lease up. It counts from before the request was sent."""
        granted = answer.response.document
        lasts = (granted["expires_in_ms"] + granted.get("waited_ms", 0)) / 1000 - limits.MARGIN * self._ttl
        return tuple(sent + lasts for sent in answer.sent)

    def _end(self, why: str) -> None:
        with self._lock:
            self._ended = self._ended or why

    async def _begin(self) -> None:
        """Acquires the lease. Unless it raises, _finish has to follow."""
        if not self._in_use.acquire(blocking=False):
            raise RuntimeError(f"this Lease of {self.name} is in use: make a new one for each block")
        try:
            end = time.monotonic() + self._wait
            while True:
                answer = await self._acquire(end)
                self._pid, self.token = os.getpid(), answer.response.document["token"]
                self._deadline, self._ended = self._until(answer), ""
                if not (lost := self._loss()):
                    return
                await self._client._nodes.driver.finish(self._release)  # the answer was too late, or read too late
                if time.monotonic() >= end:
                    raise lost
                log.warning("lease %s had run out when it arrived; waiting again", self.name)
        except BaseException:
            self._in_use.release()
            raise

    async def _finish(self, stop_renewals: Callable[[], Awaitable[None]]) -> LeaseLost | None:
        """Releases the lease, and says if it was lost before."""

        async def release() -> bool:
            await stop_renewals()
            return await self._release()  # also if it counts as lost here: the cluster may think otherwise

        lost = self._loss()
        self._end("it was released")
        try:
            released = await self._client._nodes.driver.finish(release)
        finally:
            self._in_use.release()
        return lost if lost or released else LeaseLost(f"lease {self.name} (token {self.token}) had ended before it was released")

    async def _acquire(self, end: float) -> Answer:
        """Stands in the queue until the end. Whoever gives up, by Ctrl-C or cancellation too, leaves it."""
        nodes, path = self._client._nodes, path_of("leases", self.name, "acquire")
        await nodes.await_lookups()

        def body() -> bytes:
            left = min(max(0.0, end - time.monotonic()), limits.LONGEST_WAIT_SECONDS)
            return json.dumps({"holder": self._holder, "ttl_ms": math.ceil(self._ttl * 1000), "wait_ms": math.ceil(left * 1000)}).encode()

        stretch = 1
        while True:
            request = Request("POST", path, body, expect="token", queue_until=end, stretch=stretch)
            call = Call(nodes, request)
            try:
                return await call.run()
            except Refused as e:
                if e.code not in ("cancelled", "lease_held", "lease_lost") or time.monotonic() >= end:
                    raise
                # We were out of touch for so long that our place, or even our lease, is gone: to the end of the queue.
                stretch = request.stretch  # or a slow waiter would lose each new place, too
            except (Unavailable, GeneratorExit):
                raise
            except BaseException:
                if call.unknown:
                    await self._cancel(request.key)
                raise

    async def _cancel(self, key: str) -> None:
        """Ends the wait of an acquire, or releases what it was granted."""

        async def cancel() -> None:
            try:
                await self._post("cancel", {}, key=key, expect="cancelled", patience=self._cleanup_seconds())
            except Error as e:
                log.warning("an acquire of lease %s was not cancelled: %s", self.name, e)

        await self._client._nodes.driver.finish(cancel)

    async def _renew(self, stopped_within: Callable[[float], Awaitable[bool]]) -> None:
        """Renews until the lease is lost. stopped_within waits for so many seconds, or for the end of the block."""
        due = self._renewal_due()
        with contextlib.closing(Hedge(limits.MAX_OPEN_RENEWALS)) as hedge:
            while not await self._pause(due, stopped_within):
                try:
                    await self._renew_once(hedge)
                except Error as e:
                    if isinstance(e, Refused) and e.code == "lease_lost":
                        self._end(str(e))
                    if self._loss():
                        return
                    log.warning("lease %s was not renewed: %s", self.name, e)
                    due = self._ttl / 12
                    continue
                due = self._renewal_due()
                if due > 0:  # else the next renewal takes over the attempts that are still open
                    hedge.close()

    async def _renew_once(self, hedge: Hedge) -> None:
        # After a sixth of the TTL, the next attempt starts beside a slow one. So two nodes can hang.
        attempt = min(limits.ATTEMPT_SECONDS, self._ttl / 6)
        answer = await self._post("renew", {"token": self.token}, expect="expires_in_ms", attempt=attempt, patience=self._ttl, before=self.check, hedge=hedge)
        until = self._until(answer)
        with self._lock:
            if self._left() > 0:  # a lost lease never comes back
                self._deadline = max(self._deadline, until)

    def _renewal_due(self) -> float:
        """In how many seconds a third of the TTL is used. A repeated acquire can get a lease that has used more."""
        left = self._left() + limits.MARGIN * self._ttl
        return min(max(0.0, left - self._ttl * 2 / 3), self._ttl / 3)

    async def _pause(self, seconds: float, stopped_within: Callable[[float], Awaitable[bool]]) -> bool:
        """Waits, and keeps up with DNS and the members meanwhile. True: the block has ended."""
        end = time.monotonic() + seconds
        while (step := self._client._nodes.refresh()) < seconds:
            if await stopped_within(step):
                return True
            seconds = max(0.0, end - time.monotonic())
        return await stopped_within(seconds)

    async def _release(self) -> bool:
        """Gives the lease back. False: it had ended before its time."""
        try:
            answer = await self._post("release", {"token": self.token}, expect="released", patience=self._cleanup_seconds())
        except Error as e:
            log.warning("lease %s was not released, so it ends by its TTL: %s", self.name, e)
            return True
        return bool(answer.response.document["released"]) or self._left() <= 0

    def _cleanup_seconds(self) -> float:
        """For how long to retry a release or a cancel. After the TTL, the cluster has done it."""
        return max(2 * limits.ATTEMPT_SECONDS, min(self._ttl, limits.CLEANUP_SECONDS))

    async def _write(self, request: Request) -> int:
        """Sends a write while the lease is held, and returns its version."""
        request.before = self.check
        try:
            answer = await Call(self._client._nodes, request).run()
        except Refused as e:
            if e.code != "stale_token" or e.reason == "below_watermark":
                raise
            self._end(str(e))
            raise LeaseLost(f"{request.method} {request.path}: {e}") from e
        return int(answer.response.document.get("version", 0))

    async def _post(self, verb: str, body: Mapping[str, Any], **options: Any) -> Answer:
        request = Request("POST", path_of("leases", self.name, verb), lambda: json.dumps(body).encode(), **options)
        return await Call(self._client._nodes, request).run()
