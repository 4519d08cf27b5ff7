"""What the waiters of one client share, so that its traffic and its warnings don't grow with their number."""

from __future__ import annotations

import contextlib
import math
import re

from .. import _limits as limits
from .._errors import KeptConnectionClosed, NetworkError, NoDescriptor, TimedOut, log
from .._http.connection import Connection
from .._http.endpoints import Address
from .._http.messages import Response
from .._runtime.clock import monotonic

POLL_SECONDS = 1.0  # between tries for a lease whose waiters have no descriptor to queue with
_NEW_CAUSE_SECONDS = 5.0  # at least, between two warnings
_SAME_CAUSE_SECONDS = 300.0  # likewise, if they have the same cause


class Probe:
    """Checks that a node works while requests stand in its queues. Whichever waiter finds it due runs it for all."""

    def __init__(self) -> None:
        self.seconds = 0.0  # that the next check may take: twice as long as the last one did
        self._due = -math.inf
        self._failure: tuple[float, NetworkError] | None = None  # and when that check began

    def is_due(self) -> bool:
        return monotonic() >= self._due

    async def run(self, connection: Connection) -> Response | None:
        began = monotonic()
        self._due = began + 3 * connection.seconds  # unlike a flag, this ends even if an interrupt skips the code below
        try:
            with contextlib.closing(connection):
                await connection.open()
                response = await connection.get("/livez")
        except (KeptConnectionClosed, NoDescriptor):
            return None
        except NetworkError as e:
            self._failure = began, e
            return None
        finally:
            self._due = monotonic() + limits.PROBE_SECONDS * 0.9  # a lone waiter finds it due at its next look
        self.seconds = min(2 * (monotonic() - began), limits.CONNECT_SECONDS * limits.MAX_STRETCH)
        return response

    def failure_since(self, instant: float) -> NetworkError | None:
        """A copy of the error of a check that began after the instant."""
        if self._failure is None or self._failure[0] < instant:
            return None
        error = self._failure[1]
        return TimedOut(str(error)) if isinstance(error, TimedOut) else NetworkError(str(error))


class Waiters:
    """Threads share it without a lock. A race costs at most a request or a log line."""

    def __init__(self) -> None:
        self._probes: dict[Address, Probe] = {}
        self._polled: set[str] = set()  # the names that have had their turn in this period
        self._period_ends = -math.inf
        self._warned_at = -math.inf
        self._cause = ""

    def probe(self, address: Address) -> Probe:
        if address not in self._probes and len(self._probes) >= 2 * limits.MAX_ADDRESSES:
            self._probes = {}
        return self._probes.setdefault(address, Probe())

    def may_poll(self, name: str) -> bool:
        """True for one caller in each period."""
        if monotonic() >= self._period_ends:
            self._period_ends = monotonic() + POLL_SECONDS
            self._polled = set()
        first = name not in self._polled
        self._polled.add(name)
        return first

    def warn(self, what: str, cause: str) -> None:
        """Logs why a wait makes no progress, unless that was said a short while ago."""
        kind = re.sub(r"\d+", "", cause)  # numbers in a message may differ each time
        pause = _SAME_CAUSE_SECONDS if kind == self._cause else _NEW_CAUSE_SECONDS
        if monotonic() < self._warned_at + pause:
            return
        self._warned_at = monotonic()
        self._cause = kind
        log.warning("%s: %s", what, cause)
