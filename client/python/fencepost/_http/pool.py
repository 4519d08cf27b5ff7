"""The connections that a client keeps between requests."""

from __future__ import annotations

import collections
import ssl
import weakref
from typing import NamedTuple

from .._errors import NetworkError
from .._runtime import clock
from .._runtime.descriptors import Priority, ceiling, is_scarce
from .endpoints import Address
from .socket import Socket

_MAX_IDLE = 64  # for renewals and releases, and as many for other requests
_MAX_IDLE_WHEN_SCARCE = 16  # for a connection that was opened while descriptors were scarce
_MAX_POOLS = 8  # in a process that keep connections, since a program may make a client for each lease
_IDLE_SECONDS = 25.0  # a node closes a connection after two minutes, and a proxy or a firewall may do so sooner

_in_use: collections.deque[weakref.ref[Pool]] = collections.deque()


class _Idle(NamedTuple):
    socket: Socket
    address: Address
    tls: ssl.SSLContext | None
    expires: clock.Instant


class Pool:
    """A connection is in the pool only between two whole exchanges. Threads share it without a lock:
    whoever pops a connection owns it."""

    def __init__(self) -> None:
        self._holders: collections.deque[_Idle] = collections.deque()
        self._others: collections.deque[_Idle] = collections.deque()
        self._listed = False  # in _in_use

    def take(self, address: Address, tls: ssl.SSLContext | None, priority: Priority) -> Socket | None:
        """The newest connection that fits. It closes those that it passes over: a client stays with one address."""
        while idle := _pop(self._idle(priority)):
            fits = idle.address == address and idle.tls is tls and idle.socket.fileno() < ceiling(priority)
            if fits and clock.until(idle.expires, clock.clocks()) > 0 and _is_quiet(idle.socket):
                return idle.socket
            idle.socket.close()
        return None

    def put(self, sock: Socket, address: Address, tls: ssl.SSLContext | None, priority: Priority) -> None:
        idle = self._idle(priority)
        _close_expired(idle)
        most = _MAX_IDLE_WHEN_SCARCE if is_scarce(sock.fileno()) else _MAX_IDLE
        short = priority is not Priority.HOLDER and sock.fileno() >= ceiling(Priority.WAITER)
        if short or len(idle) >= most:
            sock.close()
            return
        idle.append(_Idle(sock, address, tls, clock.after(clock.clocks(), _IDLE_SECONDS)))
        if not self._listed:
            self._list()

    def _list(self) -> None:
        """Joins the pools that keep connections, and empties the one that joined first if they are too many."""
        self._listed = True
        _in_use.append(weakref.ref(self))
        if len(_in_use) > _MAX_POOLS and (oldest := _in_use.popleft()()):
            oldest._listed = False
            oldest.close()

    def close(self, address: Address | None = None) -> None:
        """Closes the connections to one address, or to all."""
        for connections in self._holders, self._others:
            taken = [_pop(connections) for _ in range(len(connections))]
            for idle in filter(None, reversed(taken)):
                if address in (None, idle.address):
                    idle.socket.close()
                else:
                    connections.append(idle)

    def _idle(self, priority: Priority) -> collections.deque[_Idle]:
        return self._holders if priority is Priority.HOLDER else self._others


def _pop(connections: collections.deque[_Idle]) -> _Idle | None:
    try:
        return connections.pop()
    except IndexError:
        return None


def _close_expired(connections: collections.deque[_Idle]) -> None:
    """After a burst, take() keeps finding a newer connection, and never reaches the oldest."""
    now = clock.clocks()
    for _ in range(len(connections)):
        try:
            if clock.until(connections[0].expires, now) > 0:
                return
            oldest = connections.popleft()  # another thread may have taken the expired one; any idle one may be closed
        except IndexError:
            return
        oldest.socket.close()


def _is_quiet(sock: Socket) -> bool:
    """False: the peer has closed the connection, or has sent something that would pass for the next answer."""
    try:
        return not sock.receive() and not sock.ended
    except NetworkError:
        return False
