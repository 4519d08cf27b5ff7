"""Connections that use the pool, and decide after a timeout which of the pool's other connections to close (C25).

A timeout on a reused connection has two possible causes. If the node is slow or hangs, the connections to the other
nodes are worth keeping. If a NAT has dropped the connection, it has probably dropped them all, and the next attempt
needs a new one. A "network check" tells the two apart: it pings another node on an idle connection.

A "chore" is background work on a connection: such a check, a ping of a spare node, or the rest of a slow handshake.

A "kept" connection is one that came from the pool. A "spare node" is one that the client is not using, but could fail
over to. The "driver" does the waiting, by blocking or with asyncio."""

import contextlib
import functools
import ssl
from collections.abc import Callable

from .._errors import NetworkError, TimedOut
from .._runtime.clock import monotonic
from .._runtime.descriptors import Priority, has_spares
from .._runtime.driver import Driver
from .connection import Connection
from .endpoints import Address
from .pool import Pool
from .socket import Socket, StagedTimeout, Timeout

_CHORE_SECONDS = 8.0  # the timeout of a ping, or of the rest of a slow handshake
_CHECK_LASTS = 4  # an answered check stays valid for this many timeouts, so that a slow cluster gets few pings


class PooledConnection(Connection):
    """A connection that reacts in two stages if its socket came from the pool and its request is slow. Halfway through
    the timeout, it starts a network check. At the timeout, it closes the idle connections that are probably broken.

    In the methods, `began` is when the timeout started, and `seconds` is its length."""

    _pool: Pool

    def __init__(
        self, driver: Driver, address: Address, tls: ssl.SSLContext | None, seconds: float, pool: Pool, priority: Priority, known: Callable[[], list[Address]]
    ) -> None:
        super().__init__(driver, address, tls, seconds, pool, priority)
        self._known = known  # a function that returns the addresses of all nodes

    def timeout(self, seconds: float) -> Timeout:
        if not self.kept:
            return super().timeout(seconds)
        began = monotonic()
        halfway = functools.partial(self._check_network, began, seconds)
        expired = functools.partial(self._close_suspects, began, seconds)
        return StagedTimeout(self.driver, seconds, halfway, expired)

    def _check_network(self, began: float, seconds: float) -> None:
        """Pings the next node that has an idle connection, unless the network is already known to work."""
        if self._network_works(began, seconds):
            return
        for other in _after(self.address, self._known()):
            if self._pool.is_connected(other):
                Chore(self.driver, other, self.tls, self._pool).check()
                return

    def _close_suspects(self, began: float, seconds: float) -> None:
        """Closes the idle connections to this node if the network works, and those to all nodes otherwise."""
        self._pool.close(self.address if self._network_works(began, seconds) else None)

    def _network_works(self, began: float, seconds: float) -> bool:
        """Reports whether a recent check is still valid, or another node has answered in the second half of the
        timeout.

        An earlier answer proves nothing, because it may have passed the NAT just before the NAT dropped the
        connections."""
        if monotonic() < self._pool.checked_at + _CHECK_LASTS * seconds:  # checked_at: when a check was last answered
            return True
        return any(other != self.address for other in self._pool.answered_since(began + seconds / 2))

    async def _shake_hands(self, seconds: float) -> None:
        """Performs the TLS handshake. If that times out, a chore finishes it in the background, so that a later attempt
        needs no new one."""
        try:
            await super()._shake_hands(seconds)
        except TimedOut:
            sock, self._socket = self.socket, None
            chore = Chore(self.driver, self.address, self.tls, self._pool)
            # Close the socket if the process's reserve of file descriptors is not full, or if no chore can be started.
            if not has_spares() or not chore.adopt(sock):
                sock.close()
            raise


class Chore(Connection):
    """A connection that works in the background, and then leaves its socket in the pool. Its network errors are
    ignored."""

    _pool: Pool

    def __init__(self, driver: Driver, address: Address, tls: ssl.SSLContext | None, pool: Pool) -> None:
        super().__init__(driver, address, tls, _CHORE_SECONDS, pool, Priority.NORMAL)

    def warm(self, answered: Callable[[Address], None]) -> None:
        """Pings a spare node, so that the pool has a connection to it for a failover. It calls answered if the node
        responds."""

        async def work() -> None:
            with contextlib.suppress(NetworkError), contextlib.closing(self):
                await self.open()
                await self.get("/livez")
                answered(self.address)

        self._pool.start_chore(self.driver, self.address, work)

    def check(self) -> None:
        """Starts a network check on an idle connection, unless one is already in progress. An answer sets the pool's
        checked_at."""
        answers_before = self._pool.answers  # how many of the client's calls have been answered so far

        async def work() -> None:
            with contextlib.suppress(NetworkError), contextlib.closing(self):
                if self.reuse():  # takes an idle connection from the pool, if there is one
                    await self.get("/livez")
                    if self._pool.answers == answers_before:  # if a call was answered meanwhile, this check is outdated
                        self._pool.checked_at = monotonic()

        self._pool.start_chore(self.driver, None, work)  # None in place of an address: only one check runs at a time

    def adopt(self, sock: Socket) -> bool:
        """Takes over a socket in the middle of its TLS handshake, and finishes that. If it returns False, the caller
        still owns the socket."""

        async def work() -> None:
            self._socket = sock
            with contextlib.suppress(NetworkError), contextlib.closing(self):
                await self._shake_hands(self.seconds)
                await self._admit()  # verifies the cluster id if necessary, and lets the socket go into the pool

        return self._pool.start_chore(self.driver, self.address, work)

    async def _shake_hands(self, seconds: float) -> None:
        await super()._shake_hands(self.seconds)  # use the chore's long timeout, because no request is waiting


def _after(address: Address, addresses: list[Address]) -> list[Address]:
    """Returns the other addresses in round-robin order, beginning with the one after address."""
    if address not in addresses:
        return addresses
    i = addresses.index(address)
    return addresses[i + 1 :] + addresses[:i]
