"""The pool of idle connections that a client keeps between requests.

The pool favours requests of Priority.HOLDER (renewals, releases and cancels), which must get a connection even when
file descriptors are scarce. Priority.WAITER is an acquire that waits in a queue, and so keeps its connection for long.

The system hands out the lowest free descriptor, so a high number shows that few are left. ceiling(priority) is the
number below which a priority's descriptors must stay; only waiters have such a limit. has_spares() reports whether the
process still has its full reserve of descriptors for holders.

A "chore" is background work on a connection, such as a ping. A "network check" is a chore that pings another node
when a request is slow, to tell a slow node from a broken network. pooled.py runs both."""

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

_MAX_IDLE = 64  # the most idle connections of holders, and separately of all other requests
_MAX_IDLE_WHEN_SCARCE = 16  # the same limit, when the connection being added shows that descriptors are scarce
_MAX_POOLS = 8  # the most pools in a process that keep connections: a program may create a client for each lease
# How long a connection may stay idle. That is longer than the pause between two pings that keep it alive, and shorter
# than the two minutes after which a node closes it.
_IDLE_SECONDS = 90.0
# A waiter uses only connections that have been idle for less than this. A wait is silent by design, so the waiter would
# not notice that a NAT has dropped an older connection.
_WAITER_IDLE_SECONDS = 5.0

_in_use: collections.deque[weakref.ref[Pool]] = collections.deque()  # the pools that may keep connections, oldest first


class _Idle(NamedTuple):
    socket: Socket
    address: Address
    tls: ssl.SSLContext | None
    since: clock.Instant  # when it was put into the pool
    of_holder: bool  # its last request had Priority.HOLDER


class Pool:
    """The idle connections of one client. A connection is in the pool only after a complete response, or before its
    first request.

    Threads share the pool without a lock: the thread that pops a connection from _idle owns it."""

    def __init__(self) -> None:
        self.busy: set[Address] = set()  # the addresses with a connection that is in use, and is expected back soon
        self.checked_at = -math.inf  # when a network check was last answered
        self.answers = 0  # counts the answered calls, so that a check can tell whether one came in between
        self._idle: dict[Socket, _Idle] = {}  # the oldest first
        self._chores: dict[Address | None, Background] = {}  # see start_chore
        self._listed = False  # whether this pool is in _in_use

    def take(self, address: Address, tls: ssl.SSLContext | None, priority: Priority) -> Socket | None:
        """Removes and returns the newest usable connection to address, or returns None.

        A waiter would keep the connection for long, so it leaves the oldest one in the pool for renewals and probes."""
        self._close_outdated(tls)
        candidates = self._to(address)
        if priority is Priority.WAITER:
            candidates = candidates[:-1]
            cutoff = clock.after(clock.clocks(), -_WAITER_IDLE_SECONDS)
            for idle in candidates:
                if clock.until(idle.since, cutoff) <= 0:  # idle since the cutoff or earlier
                    self._close(idle)
        for idle in candidates:
            if _may_use(idle, priority) and self._claim(idle):
                return idle.socket
        return None

    def put(self, sock: Socket, address: Address, tls: ssl.SSLContext | None, priority: Priority) -> None:
        """Adds an idle connection, or closes it if descriptors are too scarce to keep it. priority is that of its last
        request."""
        of_holder = priority is Priority.HOLDER
        # With descriptors so scarce that even a waiter would be refused, keep only holders' connections.
        if not of_holder and sock.fileno() >= ceiling(Priority.WAITER):
            sock.close()
            return
        most = _MAX_IDLE_WHEN_SCARCE if is_scarce(sock.fileno()) else _MAX_IDLE  # scarce: at least a quarter are in use
        alike = [idle for idle in self._all() if idle.of_holder == of_holder]
        if len(alike) >= most:
            self._close(alike[0])  # close the oldest, which may lead to a node that is no longer in use
        self._idle[sock] = _Idle(sock, address, tls, clock.clocks(), of_holder)
        if not self._listed:
            self._list()

    def _list(self) -> None:
        """Adds this pool to _in_use. If there are then too many pools, it closes the connections of the one that was
        added first."""
        self._listed = True
        _in_use.append(weakref.ref(self))
        if len(_in_use) > _MAX_POOLS and (oldest := _in_use.popleft()()):  # the second () dereferences the weak reference
            oldest._listed = False
            oldest.close()

    def addresses(self) -> set[Address]:
        """Returns the addresses that have an idle connection."""
        return {idle.address for idle in self._all()}

    def forget_check(self) -> None:
        """Called when a call has been answered. It discards the last network check, because the next timeout may have
        another cause."""
        self.answers += 1
        self.checked_at = -math.inf

    def answered_since(self, since: float) -> set[Address]:
        """Returns the addresses with an idle connection that was put into the pool after the monotonic time `since`."""
        return {idle.address for idle in self._all() if idle.since[0] > since}  # [0] is the monotonic clock

    def is_connected(self, address: Address) -> bool:
        """Reports whether there is an idle connection to address that the peer has not closed."""
        for idle in self._to(address):
            if self._claim(idle):
                self._idle[idle.socket] = idle  # _claim has tested it, so put it back
                return True
        return False

    def start_chore(self, driver: Driver, address: Address | None, work: Work[None]) -> bool:
        """Starts a ping or a handshake in the background. Returns False if it can't be started.

        Only one chore runs at a time for each address. The network check passes None as its address, so only one check
        runs at a time."""
        if address not in self._chores and len(self._chores) >= 2 * limits.MAX_ADDRESSES:  # bound the table's size
            self._chores = {}
        return self._chores.setdefault(address, Background(driver)).start(work, 0.0)  # 0.0: no least pause between runs

    def close(self, address: Address | None = None) -> None:
        """Closes the idle connections to address, or all idle connections if address is None."""
        for idle in self._all():
            if address in (None, idle.address):
                self._close(idle)

    def _all(self) -> list[_Idle]:
        return list(self._idle.copy().values())

    def _to(self, address: Address) -> list[_Idle]:
        """Returns the idle connections to address, the newest first."""
        return [idle for idle in reversed(self._all()) if idle.address == address]

    def _claim(self, idle: _Idle) -> bool:
        """Takes a connection out of the pool. Returns False if another thread was faster, or if the connection is
        unusable and now closed."""
        if not self._idle.pop(idle.socket, None):
            return False
        if _is_quiet(idle.socket):
            return True
        idle.socket.close()
        return False

    def _close(self, idle: _Idle) -> None:
        with contextlib.suppress(KeyError):  # another thread has taken it
            self._idle.pop(idle.socket).socket.close()

    def _close_outdated(self, tls: ssl.SSLContext | None) -> None:
        """Closes the connections that have been idle for too long, or were made with a TLS context other than the
        current one."""
        cutoff = clock.after(clock.clocks(), -_IDLE_SECONDS)
        for idle in self._all():
            if idle.tls is not tls or clock.until(idle.since, cutoff) <= 0:
                self._close(idle)


def _may_use(idle: _Idle, priority: Priority) -> bool:
    """Reports whether a request of this priority may take the idle connection.

    Other requests get a holder's connection only while there are enough file descriptors to replace it."""
    if priority is Priority.HOLDER:
        return True
    if idle.of_holder:
        return has_spares() and idle.socket.fileno() < ceiling(Priority.WAITER)
    return idle.socket.fileno() < ceiling(priority)


def _is_quiet(sock: Socket) -> bool:
    """Reports whether an idle socket is still open and has received nothing. Stray bytes would be mistaken for the next
    answer."""
    try:
        return not sock.receive() and not sock.ended
    except NetworkError:
        return False
