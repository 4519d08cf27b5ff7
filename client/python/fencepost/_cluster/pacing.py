"""Decides how often a client polls for the cluster's members, and when it pings its spare nodes.

A "spare" is a node that the client is not using, but could fail over to. A TLS handshake costs a node several times as
much as a renewal, and after a failover all clients would make one at the same time. So a client that holds or awaits a
lease "warms" its spares: it connects to them ahead of time, and keeps the connections alive with pings."""

import math
import random
from collections.abc import Callable, Sequence

from .._http.endpoints import Address
from .._runtime.clock import monotonic

_WARM_AFTER_SECONDS = 1.0  # warming starts after this long, because a shorter job needs no spares
_WARM_FOR_SECONDS = 2.0  # how long warming continues after each call of keep_warm
_MAX_QUEUEING_SECONDS = 0.1  # a poll that takes this much longer than the fastest one shows that the cluster is busy
_PING_PAUSE_SECONDS = 15.0, 45.0  # the range of the random pause between two pings of a spare
# A spare without a connection gets this many pings in a row without that pause, because a rolling restart soon needs it
# again.
_QUICK_PINGS = 3
_MAX_WARM = 4  # the most spares that are kept warm
_SLOW_RENEWAL_SECONDS = 0.25  # a renewal that takes this long counts as slow
_YIELDING_POLL_SECONDS = 20.0  # the pause between polls while renewals are slow
_DIGEST_SECONDS = 5.0  # how long the members digest in a renewal's answer can replace a poll


class Pacing:
    """The polling and warming state of one client. Threads share it without a lock: a race costs at most a ping or a
    poll."""

    def __init__(self) -> None:
        self.renewal_seconds = 0.0  # how long the latest renewal took, with all its attempts; set by the code that renews leases
        self._warm_from = self._warm_until = -math.inf  # the time span in which spares are warmed
        self._fastest_poll = math.inf  # the seconds that the fastest poll so far took
        self._ping_due: dict[Address, float] = {}  # when each address is next due for a ping
        self._unanswered: dict[Address, int] = {}  # each spare's consecutive pings without an answer
        self._digest = ""  # the hash of the member list, from the answer to the latest renewal
        self._digest_until = -math.inf  # until when that hash counts as recent

    def note_members(self, digest: str) -> None:
        """Records the members digest from a renewal's answer."""
        self._digest = digest
        self._digest_until = monotonic() + _DIGEST_SECONDS

    def confirms(self, digest: str | None) -> bool:
        """Reports whether a recent, fast renewal has returned this members digest. If so, the members are unchanged,
        and no poll is needed."""
        return digest == self._digest and monotonic() < self._digest_until and self.renewal_seconds < _SLOW_RENEWAL_SECONDS

    def min_poll_pause(self) -> float:
        """Returns the least seconds between two polls. While renewals are slow, polls are rare, to relieve the cluster."""
        return _YIELDING_POLL_SECONDS if self.renewal_seconds >= _SLOW_RENEWAL_SECONDS else 0.0

    def keep_warm(self) -> None:
        """Asks for the spares to be kept warm for a little longer. Holders and waiters call it at least once a second."""
        now = monotonic()
        # If the last span of warming has run out, a new one begins after a delay.
        if now > self._warm_until:
            self._warm_from = now + _WARM_AFTER_SECONDS
        self._warm_until = now + _WARM_FOR_SECONDS

    def next_to_warm(self, polled: Address, took: float | None, spares: Sequence[Address], connected: Callable[[Address], bool]) -> Address | None:
        """Returns the spare to ping now, or None. It is called after each poll of the address `polled`.

        took is how many seconds the poll took, or None if the poll was skipped. No spare is pinged while the cluster is
        busy, or while nobody calls keep_warm."""
        now = monotonic()
        if took is not None:
            self._fastest_poll = min(self._fastest_poll, took)
        # Keep state only for the first _MAX_WARM spares. The poll counts as a ping of the polled address.
        due = {address: self._ping_due.get(address, -math.inf) for address in spares[:_MAX_WARM]}
        self._ping_due = {**due, polled: _next_ping(now)}
        unanswered = {address: self._unanswered.get(address, 0) for address in due}
        self._unanswered = unanswered
        wanted = self._warm_from <= now < self._warm_until
        prompt = took is None or took - self._fastest_poll < _MAX_QUEUEING_SECONDS  # the cluster is not busy
        if not wanted or not prompt:
            return None
        # A spare is ready if its ping is due, or if it has no connection and has not used up its quick pings.
        ready = [address for address in due if now >= due[address] or unanswered[address] < _QUICK_PINGS and not connected(address)]
        if not ready:
            return None
        chosen = min(ready, key=due.__getitem__)  # the one that is due first
        self._ping_due[chosen] = _next_ping(now)
        unanswered[chosen] += 1
        return chosen

    def ping_answered(self, address: Address) -> None:
        self._unanswered[address] = 0


def _next_ping(now: float) -> float:
    return now + random.uniform(*_PING_PAUSE_SECONDS)
