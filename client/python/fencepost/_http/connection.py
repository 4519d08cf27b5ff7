"""One connection to one address, and the timeouts of its requests."""

from __future__ import annotations

import contextlib
import ssl
from collections.abc import Mapping

from .. import _limits as limits
from .._errors import KeptConnectionClosed, NetworkError, TimedOut
from .._runtime.descriptors import Priority, refill_spares
from .._runtime.driver import Driver
from .endpoints import Address
from .messages import Response, request
from .pool import Pool
from .socket import Socket, Timeout


class Connection:
    """The Host header and the certificate check use the endpoint's name. Failures are NetworkError."""

    def __init__(
        self, driver: Driver, address: Address, tls: ssl.SSLContext | None, seconds: float, pool: Pool | None = None, priority: Priority = Priority.NORMAL
    ) -> None:
        self.address = address
        self.response = Response()  # to the last request
        self.driver = driver
        self.tls = tls
        self.seconds = seconds
        self.kept = False  # the socket comes from the pool
        self._pool = pool
        self._priority = priority
        self._socket: Socket | None = None
        self._opened = False
        self._asked = False  # a request was sent, or begun

    async def open(self) -> None:
        """Takes a kept connection, or connects. An address that the user did not give has to name our
        cluster, before it sees a credential."""
        if self._pool and self._priority is not Priority.WAITER:
            self._pool.busy.add(self.address)
        if not self.reuse():
            await self._connect()
            await self._admit()

    def reuse(self) -> bool:
        """Takes a kept connection, if there is one."""
        self._socket = self._pool.take(self.address, self.tls, self._priority) if self._pool else None
        self.kept = self._opened = self._socket is not None
        return self.kept

    async def _admit(self) -> None:
        if self.address.cluster:
            await self._check_cluster()
        self._opened = True

    async def _connect(self) -> None:
        seconds = min(limits.CONNECT_SECONDS, self.seconds)
        self._socket = Socket(self.address.family, self._priority)
        await self._socket.connect(self.address.target, Timeout(self.driver, seconds))
        if self.tls is not None and self.address.endpoint.scheme == "https":
            self._socket.start_tls(self.tls, self.address.endpoint.host)
            await self._shake_hands(seconds)

    async def _shake_hands(self, seconds: float) -> None:
        await self.socket.shake_hands(Timeout(self.driver, seconds))

    def timeout(self, seconds: float) -> Timeout:
        """Returns the timeout for sending a request, or for its answer."""
        return Timeout(self.driver, seconds)

    async def _check_cluster(self) -> None:
        response = await self.get("/livez")
        if response.headers.get("fencepost-cluster") != self.address.cluster:
            raise NetworkError("it is not a member of this cluster")
        if not response.keep_alive:
            self.close()
            await self._connect()

    @property
    def socket(self) -> Socket:
        if self._socket is None:
            raise NetworkError("the connection was closed")
        return self._socket

    async def get(self, path: str, headers: Mapping[str, str] = {}) -> Response:
        await self.send("GET", path, headers, b"")
        return await self.receive()

    async def send(self, method: str, path: str, headers: Mapping[str, str], body: bytes) -> None:
        self._asked = True
        self.response = Response()
        await self.socket.send(request(self.address.endpoint, method, path, headers, body), self.timeout(self.seconds))

    def read_now(self) -> bool:
        """Adds what has arrived to the response, without waiting. False: that was nothing."""
        if self.response.complete:
            raise NetworkError("the answer has ended")
        try:
            data = self.socket.receive()
            if data:
                self.response.feed(data)
            elif self.socket.ended:
                self.response.feed(b"")
        except NetworkError as e:
            if self.kept and not self.response.begun:
                raise KeptConnectionClosed(str(e)) from e.__cause__
            raise
        return bool(data) or self.response.complete

    async def read(self, timeout: Timeout) -> None:
        """Waits for the next bytes, and adds them to the response."""
        if self.response.complete:
            raise NetworkError("the answer has ended")
        await timeout.wait([self.socket])
        while not self.read_now():
            await timeout.wait([self.socket])

    async def arrives(self, seconds: float) -> bool:
        """Waits for the beginning of the answer."""
        if not self.response.begun:
            with contextlib.suppress(TimedOut):
                await self.read(Timeout(self.driver, seconds, step=seconds))
        return self.response.begun

    async def receive(self, stream: bool = False) -> Response:
        """Reads the answer, or only the headers of a stream. All reads share one timeout, or a node that
        trickles would never be left."""
        response = self.response
        timeout = self.timeout(self.seconds)
        while not response.complete and not (stream and response.status == 200):
            await self.read(timeout)
        if stream and self._pool:
            self._pool.busy.discard(self.address)
        return response

    def close(self) -> None:
        """Returns the connection to the pool if its last exchange is complete, and else closes it."""
        sock, self._socket = self._socket, None
        if self._pool:
            self._pool.busy.discard(self.address)
        if sock is None:
            return
        between_exchanges = not self._asked or self.response.complete and self.response.keep_alive
        if self._pool and self._opened and between_exchanges:
            self._pool.put(sock, self.address, self.tls, self._priority)
            return
        sock.close()
        if self._priority is Priority.HOLDER:
            refill_spares()  # it may have used one
