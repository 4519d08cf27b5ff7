"""Connections from the pool, and what their timeouts mean for the other connections in it."""

from __future__ import annotations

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

_CHORE_SECONDS = 8.0  # for a ping, or the rest of a slow handshake
_CHECK_LASTS = 4  # timeouts for which an answered check counts, so that a cluster that stays slow gets few pings


class PooledConnection(Connection):
    """Silence on a kept connection has two causes. If the node is slow or hangs, the connections to the
    other nodes are worth keeping. If a NAT has forgotten the connection, it has probably forgotten them
    all, and the next attempt needs a new one. A ping tells the two apart."""

    _pool: Pool

    def __init__(
        self, driver: Driver, address: Address, tls: ssl.SSLContext | None, seconds: float, pool: Pool, priority: Priority, known: Callable[[], list[Address]]
    ) -> None:
        super().__init__(driver, address, tls, seconds, pool, priority)
        self._known = known  # returns the addresses of all nodes

    def timeout(self, seconds: float) -> Timeout:
        if not self.kept:
            return super().timeout(seconds)
        began = monotonic()
        halfway = functools.partial(self._check_network, began, seconds)
        expired = functools.partial(self._close_suspects, began, seconds)
        return StagedTimeout(self.driver, seconds, halfway, expired)

    def _check_network(self, began: float, seconds: float) -> None:
        """Pings the next node with an idle connection, unless the network is known to work."""
        if self._network_works(began, seconds):
            return
        for other in _after(self.address, self._known()):
            if self._pool.is_connected(other):
                Chore(self.driver, other, self.tls, self._pool).check()
                return

    def _close_suspects(self, began: float, seconds: float) -> None:
        self._pool.close(self.address if self._network_works(began, seconds) else None)

    def _network_works(self, began: float, seconds: float) -> bool:
        """Whether a recent check still counts, or another node has answered in the second half of the time.
        An earlier answer may have passed the NAT just before it forgot."""
        if monotonic() < self._pool.checked_at + _CHECK_LASTS * seconds:
            return True
        return any(other != self.address for other in self._pool.answered_since(began + seconds / 2))

    async def _shake_hands(self, seconds: float) -> None:
        """A slow handshake goes on in the background, so that a later attempt needs no new one."""
        try:
            await super()._shake_hands(seconds)
        except TimedOut:
            sock, self._socket = self.socket, None
            chore = Chore(self.driver, self.address, self.tls, self._pool)
            if not has_spares() or not chore.adopt(sock):
                sock.close()
            raise


class Chore(Connection):
    """Works in the background, and leaves its connection in the pool. Its failure changes nothing else."""

    _pool: Pool

    def __init__(self, driver: Driver, address: Address, tls: ssl.SSLContext | None, pool: Pool) -> None:
        super().__init__(driver, address, tls, _CHORE_SECONDS, pool, Priority.NORMAL)

    def warm(self, answered: Callable[[Address], None]) -> None:
        """Pings a spare node, on a new connection if necessary."""

        async def work() -> None:
            with contextlib.suppress(NetworkError), contextlib.closing(self):
                await self.open()
                await self.get("/livez")
                answered(self.address)

        self._pool.start_chore(self.driver, self.address, work)

    def check(self) -> None:
        """Pings on an idle connection, unless a check of any node is under way."""
        answers_before = self._pool.answers

        async def work() -> None:
            with contextlib.suppress(NetworkError), contextlib.closing(self):
                if self.reuse():
                    await self.get("/livez")
                    if self._pool.answers == answers_before:  # a late answer must not count for the next call
                        self._pool.checked_at = monotonic()

        self._pool.start_chore(self.driver, None, work)

    def adopt(self, sock: Socket) -> bool:
        """Takes over a socket in the middle of its handshake. False: it is still the caller's."""

        async def work() -> None:
            self._socket = sock
            with contextlib.suppress(NetworkError), contextlib.closing(self):
                await self._shake_hands(self.seconds)
                await self._admit()

        return self._pool.start_chore(self.driver, self.address, work)

    async def _shake_hands(self, seconds: float) -> None:
        await super()._shake_hands(self.seconds)  # no request waits for it


def _after(address: Address, addresses: list[Address]) -> list[Address]:
    """The other addresses, beginning with the one that follows it."""
    if address not in addresses:
        return addresses
    i = addresses.index(address)
    return addresses[i + 1 :] + addresses[:i]
