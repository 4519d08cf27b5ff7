"""The connections that a client keeps between requests."""

from __future__ import annotations

import collections
import contextlib
import math
import ssl
import weakref
from typing import NamedTuple

from .. import _limits as limits
from .._errors import NetworkError
from .._runtime import clock
from .._runtime.descriptors import Priority, ceiling, has_spares, is_scarce
from .._runtime.driver import Background, Driver, Work
from .endpoints import Address
from .socket import Socket

_MAX_IDLE = 64  # for renewals and releases, and as many for other requests
_MAX_IDLE_WHEN_SCARCE = 16  # for a connection that was opened while descriptors were scarce
_MAX_POOLS = 8  # in a process that keep connections, since a program may make a client for each lease
_IDLE_SECONDS = 90.0  # longer than the pause between two pings; a node closes a connection after two minutes
_WAITER_IDLE_SECONDS = 5.0  # a wait is silent by design, so it would not notice that the network has forgotten its connection

_in_use: collections.deque[weakref.ref[Pool]] = collections.deque()


class _Idle(NamedTuple):
    socket: Socket
    address: Address
    tls: ssl.SSLContext | None
    since: clock.Instant
    of_holder: bool  # a renewal, a release or a cancel has used it last


class Pool:
    """A connection is in the pool only between two whole exchanges. Threads share it without a lock:
    whoever pops a connection owns it."""

    def __init__(self) -> None:
        self.busy: set[Address] = set()  # a connection to each is in use, and is expected back soon
        self.checked_at = -math.inf  # when a check of the network was last answered
        self.answers = 0  # to calls, so far
        self._idle: dict[Socket, _Idle] = {}  # the oldest first
        self._chores: dict[Address | None, Background] = {}
        self._listed = False  # in _in_use

    def take(self, address: Address, tls: ssl.SSLContext | None, priority: Priority) -> Socket | None:
        """The newest connection that fits. A waiter would keep it for long, so it leaves the last one to renewals and probes."""
        self._close_outdated(tls)
        candidates = self._to(address)
        if priority is Priority.WAITER:
            candidates = candidates[:-1]
            cutoff = clock.after(clock.clocks(), -_WAITER_IDLE_SECONDS)
            for idle in candidates:
                if clock.until(idle.since, cutoff) <= 0:
                    self._close(idle)
        for idle in candidates:
            if _may_use(idle, priority) and self._claim(idle):
                return idle.socket
        return None

    def put(self, sock: Socket, address: Address, tls: ssl.SSLContext | None, priority: Priority) -> None:
        of_holder = priority is Priority.HOLDER
        if not of_holder and sock.fileno() >= ceiling(Priority.WAITER):
            sock.close()
            return
        most = _MAX_IDLE_WHEN_SCARCE if is_scarce(sock.fileno()) else _MAX_IDLE
        alike = [idle for idle in self._all() if idle.of_holder == of_holder]
        if len(alike) >= most:
            self._close(alike[0])  # the oldest may be to a node that is no longer in use
        self._idle[sock] = _Idle(sock, address, tls, clock.clocks(), of_holder)
        if not self._listed:
            self._list()

    def _list(self) -> None:
        """Joins the pools that keep connections, and empties the one that joined first if they are too many."""
        self._listed = True
        _in_use.append(weakref.ref(self))
        if len(_in_use) > _MAX_POOLS and (oldest := _in_use.popleft()()):
            oldest._listed = False
            oldest.close()

    def addresses(self) -> set[Address]:
        """Those with an idle connection."""
        return {idle.address for idle in self._all()}

    def forget_check(self) -> None:
        """Is for an answered call, after which the next silence may have another cause."""
        self.answers += 1
        self.checked_at = -math.inf

    def answered_since(self, since: float) -> set[Address]:
        """Those with an idle connection that has carried an answer since then."""
        return {idle.address for idle in self._all() if idle.since[0] > since}

    def is_connected(self, address: Address) -> bool:
        """Whether there is an idle connection that the peer has not closed."""
        for idle in self._to(address):
            if self._claim(idle):
                self._idle[idle.socket] = idle
                return True
        return False

    def start_chore(self, driver: Driver, address: Address | None, work: Work[None]) -> bool:
        """Starts a ping or a handshake in the background, one at a time for each address, and one for None.
        False: one is under way, or nothing can be started."""
        if address not in self._chores and len(self._chores) >= 2 * limits.MAX_ADDRESSES:
            self._chores = {}
        return self._chores.setdefault(address, Background(driver)).start(work, 0.0)

    def close(self, address: Address | None = None) -> None:
        """Closes the connections to one address, or to all."""
        for idle in self._all():
            if address in (None, idle.address):
                self._close(idle)

    def _all(self) -> list[_Idle]:
        return list(self._idle.copy().values())

    def _to(self, address: Address) -> list[_Idle]:
        """The newest first."""
        return [idle for idle in reversed(self._all()) if idle.address == address]

    def _claim(self, idle: _Idle) -> bool:
        """Takes a connection out of the pool. False: another thread has it, or it was of no use and is closed."""
        if not self._idle.pop(idle.socket, None):
            return False
        if _is_quiet(idle.socket):
            return True
        idle.socket.close()
        return False

    def _close(self, idle: _Idle) -> None:
        with contextlib.suppress(KeyError):  # another thread has it
            self._idle.pop(idle.socket).socket.close()

    def _close_outdated(self, tls: ssl.SSLContext | None) -> None:
        """Closes the connections that have expired, or were made with other TLS files."""
        cutoff = clock.after(clock.clocks(), -_IDLE_SECONDS)
        for idle in self._all():
            if idle.tls is not tls or clock.until(idle.since, cutoff) <= 0:
                self._close(idle)


def _may_use(idle: _Idle, priority: Priority) -> bool:
    """Other requests get a holder's connection only while there are enough descriptors to replace it."""
    if priority is Priority.HOLDER:
        return True
    if idle.of_holder:
        return has_spares() and idle.socket.fileno() < ceiling(Priority.WAITER)
    return idle.socket.fileno() < ceiling(priority)


def _is_quiet(sock: Socket) -> bool:
    """False: the peer has closed the connection, or has sent something that would pass for the next answer."""
    try:
        return not sock.receive() and not sock.ended
    except NetworkError:
        return False
