"""Connections from the pool, and what their timeouts mean for the other connections in it."""

from __future__ import annotations

import contextlib
import functools
import ssl

from .._errors import NetworkError, TimedOut
from .._runtime.clock import monotonic
from .._runtime.descriptors import Priority, has_spares
from .._runtime.driver import Driver
from .connection import Connection
from .endpoints import Address
from .pool import Pool
from .socket import Socket, StagedTimeout, Timeout

_CHORE_SECONDS = 8.0  # for a ping, or the rest of a slow handshake


class PooledConnection(Connection):
    """Silence on a kept connection has two causes. If the node is slow or hangs, the connections to the
    other nodes are worth keeping. If a NAT has forgotten the connection, it has probably forgotten them
    all, and the next attempt needs a new one. A ping tells the two apart."""

    _pool: Pool

    def timeout(self, seconds: float) -> Timeout:
        if not self.kept:
            return super().timeout(seconds)
        began = monotonic()
        return StagedTimeout(self.driver, seconds, functools.partial(self._ping_others, began), functools.partial(self._close_unproven, began))

    def _ping_others(self, since: float) -> None:
        for address in self._pool.unproven(since) - {self.address}:
            Chore(self.driver, address, self.tls, self._pool).ping(may_dial=False)

    def _close_unproven(self, since: float) -> None:
        for address in self._pool.unproven(since) | {self.address}:
            self._pool.close(address)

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

    def ping(self, may_dial: bool) -> None:
        async def work() -> None:
            with contextlib.suppress(NetworkError), contextlib.closing(self):
                if may_dial:
                    await self.open()
                elif not self.reuse():
                    return
                await self.get("/livez")

        self._pool.start_chore(self.driver, self.address, work)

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
