"""When a client polls, and when it pings its spare nodes.

A TLS handshake costs a node several times as much as a renewal, and after a failover all clients would
make one at once. So a client that holds or awaits a lease connects to the other nodes ahead of time."""

from __future__ import annotations

import math
import random
from collections.abc import Callable, Sequence

from .._http.endpoints import Address
from .._runtime.clock import monotonic

_WARM_AFTER_SECONDS = 1.0  # a shorter job needs no spare connection
_WARM_FOR_SECONDS = 2.0  # after each call of keep_warm
_MAX_QUEUEING_SECONDS = 0.1  # a poll that takes this much longer than the fastest shows a busy cluster
_PING_PAUSE_SECONDS = 15.0, 45.0
_QUICK_PINGS = 3  # in a row without that pause, to a spare without a connection: a rolling restart soon needs it again
_MAX_WARM = 4  # nodes, beside the one in use
_SLOW_RENEWAL_SECONDS = 0.25
_YIELDING_POLL_SECONDS = 20.0  # between polls, while renewals are slow
_DIGEST_SECONDS = 5.0  # for which a renewal vouches for the members


class Pacing:
    """Threads share it without a lock. A race costs at most a ping or a poll."""

    def __init__(self) -> None:
        self.renewal_seconds = 0.0  # that the latest renewal has taken, with all its attempts
        self._warm_from = self._warm_until = -math.inf
        self._fastest_poll = math.inf
        self._ping_due: dict[Address, float] = {}
        self._unanswered: dict[Address, int] = {}  # pings in a row
        self._digest = ""  # of the members, in the answer to the latest renewal
        self._digest_until = -math.inf

    def note_members(self, digest: str) -> None:
        self._digest = digest
        self._digest_until = monotonic() + _DIGEST_SECONDS

    def confirms(self, digest: str | None) -> bool:
        """Whether a recent and quick renewal has shown this digest, so that a poll is needless."""
        return digest == self._digest and monotonic() < self._digest_until and self.renewal_seconds < _SLOW_RENEWAL_SECONDS

    def min_poll_pause(self) -> float:
        return _YIELDING_POLL_SECONDS if self.renewal_seconds >= _SLOW_RENEWAL_SECONDS else 0.0

    def keep_warm(self) -> None:
        """Holders and waiters call it at least once a second."""
        now = monotonic()
        if now > self._warm_until:
            self._warm_from = now + _WARM_AFTER_SECONDS
        self._warm_until = now + _WARM_FOR_SECONDS

    def next_to_warm(self, polled: Address, took: float | None, spares: Sequence[Address], connected: Callable[[Address], bool]) -> Address | None:
        """Follows a poll; took is None if that was needless. Returns the spare node to ping now, if any."""
        now = monotonic()
        if took is not None:
            self._fastest_poll = min(self._fastest_poll, took)
        due = {address: self._ping_due.get(address, -math.inf) for address in spares[:_MAX_WARM]}
        self._ping_due = {**due, polled: _next_ping(now)}
        unanswered = {address: self._unanswered.get(address, 0) for address in due}
        self._unanswered = unanswered
        wanted = self._warm_from <= now < self._warm_until
        prompt = took is None or took - self._fastest_poll < _MAX_QUEUEING_SECONDS
        if not wanted or not prompt:
            return None
        ready = [address for address in due if now >= due[address] or unanswered[address] < _QUICK_PINGS and not connected(address)]
        if not ready:
            return None
        chosen = min(ready, key=due.__getitem__)
        self._ping_due[chosen] = _next_ping(now)
        unanswered[chosen] += 1
        return chosen

    def ping_answered(self, address: Address) -> None:
        self._unanswered[address] = 0


def _next_ping(now: float) -> float:
    return now + random.uniform(*_PING_PAUSE_SECONDS)
