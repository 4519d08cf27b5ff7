"""State that all waiters of one client share, so that its traffic and its warnings don't grow with their number.

A waiter is an acquire that waits for a lease. Its request gets no answer while it waits, so a separate "probe" request
has to check that the node is still alive."""

import contextlib
import math
import re

from .. import _limits as limits
from .._errors import KeptConnectionClosed, NetworkError, NoDescriptor, TimedOut, log
from .._http.connection import Connection
from .._http.endpoints import Address
from .._http.messages import Response
from .._runtime.clock import monotonic

# A waiter needs an open connection to wait in a lease's queue. If the process has no file descriptor for that, the
# waiter instead asks for the lease without waiting, at this interval. In this file, that is what "poll" means.
POLL_SECONDS = 1.0
_NEW_CAUSE_SECONDS = 5.0  # the least time between two warnings with different causes
_SAME_CAUSE_SECONDS = 300.0  # the least time between two warnings with the same cause


class Probe:
    """Checks that one node is alive while waiters have requests open there. The waiter that finds it due runs it for
    all."""

    def __init__(self) -> None:
        self.seconds = 0.0  # a timeout for the next check: twice as long as the last one took
        self._due = -math.inf  # when the next check may start
        self._failure: tuple[float, NetworkError] | None = None  # the last failed check: when it began, and its error

    def is_due(self) -> bool:
        return monotonic() >= self._due

    async def run(self, connection: Connection) -> Response | None:
        """Asks for /livez on a connection that is not open yet. Returns the response, or None after a network error."""
        began = monotonic()
        # Keep other waiters from starting a check while this one runs: connecting, sending and receiving can each take
        # connection.seconds. A flag could stay set forever if an interrupt skipped the code below, but a time runs out.
        self._due = began + 3 * connection.seconds
        try:
            with contextlib.closing(connection):
                await connection.open()
                response = await connection.get("/livez")
        # A pooled connection was closed, or this process has no file descriptor. Neither says anything about the node.
        except (KeptConnectionClosed, NoDescriptor):
            return None
        except NetworkError as e:
            self._failure = began, e
            return None
        finally:
            # Each waiter looks at the probe every PROBE_SECONDS. Make it due a little earlier, so that a lone waiter
            # finds it due the next time it looks.
            self._due = monotonic() + limits.PROBE_SECONDS * 0.9
        self.seconds = min(2 * (monotonic() - began), limits.CONNECT_SECONDS * limits.MAX_STRETCH)  # at most 4 s
        return response

    def failure_since(self, instant: float) -> NetworkError | None:
        """Returns a copy of the error of the last failed check, if that check began at or after instant. Otherwise it
        returns None."""
        if self._failure is None or self._failure[0] < instant:
            return None
        error = self._failure[1]
        return TimedOut(str(error)) if isinstance(error, TimedOut) else NetworkError(str(error))


class Waiters:
    """The probes and rate limits of one client's waiters. Threads share it without a lock: a race costs at most a
    request or a log line."""

    def __init__(self) -> None:
        self._probes: dict[Address, Probe] = {}
        self._polled: set[str] = set()  # the leases that may_poll has allowed in the current period of POLL_SECONDS
        self._period_ends = -math.inf
        self._warned_at = -math.inf
        self._cause: set[str] = set()  # the words in the cause of the last warning

    def probe(self, address: Address) -> Probe:
        """Returns the shared Probe of an address. If the table has grown too large, it is emptied first."""
        if address not in self._probes and len(self._probes) >= 2 * limits.MAX_ADDRESSES:
            self._probes = {}
        return self._probes.setdefault(address, Probe())

    def may_poll(self, name: str) -> bool:
        """Reports whether a waiter without a file descriptor may now ask for the named lease. In each period of
        POLL_SECONDS, only the first such waiter of each lease may."""
        if monotonic() >= self._period_ends:
            self._period_ends = monotonic() + POLL_SECONDS
            self._polled = set()
        first = name not in self._polled
        self._polled.add(name)
        return first

    def warn(self, what: str, cause: str) -> None:
        """Logs why a wait or another retried request makes no progress, unless a warning was logged recently."""
        kind = set(re.findall(r"[^\W\d]+", cause))  # for the same cause, the numbers and the order of the nodes may differ each time
        pause = _SAME_CAUSE_SECONDS if kind == self._cause else _NEW_CAUSE_SECONDS
        if monotonic() < self._warned_at + pause:
            return
        self._warned_at = monotonic()
        self._cause = kind
        log.warning("%s: %s", what, cause)
