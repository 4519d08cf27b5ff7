"""One connection to one address, and the deadlines of its requests."""

from __future__ import annotations

import contextlib
import socket
import ssl
import time
from collections.abc import Mapping

from . import _limits as limits
from ._driver import Driver, Socket
from ._endpoints import Address
from ._http import Response, request


class Connection:
    """The Host header and the certificate check use the endpoint's name. Failures are OSError."""

    def __init__(self, driver: Driver, address: Address, tls: ssl.SSLContext | None, seconds: float) -> None:
        self.address = address
        self.response = Response()  # to the last request
        self._driver, self.tls, self.seconds = driver, tls, seconds
        self._socket: Socket | None = None

    async def open(self) -> None:
        """Connects. An address that the user did not give has to name our cluster, before it sees a credential."""
        if self.address.cluster and (await self.get("/livez")).headers.get("fencepost-cluster") != self.address.cluster:
            raise ConnectionError("it is not a member of this cluster")
        await self._connected()

    async def _connected(self) -> Socket:
        if self._socket is None:
            seconds, endpoint = min(limits.CONNECT_SECONDS, self.seconds), self.address.endpoint
            self._socket = await self._driver.connect(self.address.family, self.address.target, seconds)
            if self.tls is not None and endpoint.scheme == "https":
                await self._socket.start_tls(self.tls, endpoint.host, seconds)
        return self._socket

    async def get(self, path: str, headers: Mapping[str, str] = {}) -> Response:
        await self.send("GET", path, headers, b"")
        return await self.receive()

    async def send(self, method: str, path: str, headers: Mapping[str, str], body: bytes) -> None:
        sock, self.response = await self._connected(), Response()
        with contextlib.suppress(BrokenPipeError, ConnectionResetError, ssl.SSLEOFError):  # the node may refuse without reading all
            await sock.send(request(self.address.endpoint, method, path, headers, body), self.seconds)

    async def read(self, seconds: float) -> int:
        """Adds the next bytes to the response, and says how many they were."""
        if self._socket is None or self.response.complete:
            raise ConnectionError("the answer has ended")
        if seconds <= 0:
            raise socket.timeout("timed out")
        data = await self._socket.receive(seconds)
        self.response.feed(data)
        return len(data)

    async def arrives(self, seconds: float) -> bool:
        """Waits for the beginning of the answer."""
        if not self.response.begun:
            with contextlib.suppress(socket.timeout):
                await self.read(seconds)
        return self.response.begun

    async def receive(self, stream: bool = False) -> Response:
        """Reads the answer, or only the headers of a stream. All reads share one deadline, or a node that
        trickles would never be left."""
        response, deadline = self.response, time.monotonic() + self.seconds
        while not response.complete:
            if stream and response.status == 200:
                return response
            await self.read(deadline - time.monotonic())
        if not response.keep_alive and not stream:
            self.close()
        return response

    def close(self) -> None:
        sock, self._socket = self._socket, None
        if sock is not None:
            sock.close()
