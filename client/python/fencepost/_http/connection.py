"""An HTTP connection to one address. It takes its socket from the pool if it can, and returns it afterwards.

The "driver" does the waiting, by blocking or with asyncio. pool.busy is the set of addresses with a connection that is
in use and will soon be back, so that background requests can wait for it and need not open another."""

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
    """The caller calls open, sends requests, and calls close. Failures raise NetworkError.

    The Host header and the certificate check use the endpoint's host name, and not the IP address."""

    def __init__(
        self, driver: Driver, address: Address, tls: ssl.SSLContext | None, seconds: float, pool: Pool | None = None, priority: Priority = Priority.NORMAL
    ) -> None:
        self.address = address
        self.response = Response()  # the response to the latest request
        self.driver = driver
        self.tls = tls
        self.seconds = seconds  # the timeout for sending a request, and again for its answer
        self.kept = False  # True if the socket came from the pool
        self._pool = pool
        self._priority = priority
        self._socket: Socket | None = None
        self._opened = False  # the socket is connected and checked, so it may go into the pool
        self._asked = False  # a request has been sent, at least in part

    async def open(self) -> None:
        """Takes a socket from the pool, or connects.

        A discovered address, which the user did not configure, must first answer with our cluster's id. So no auth
        token is sent to a server outside the cluster."""
        if self._pool and self._priority is not Priority.WAITER:
            self._pool.busy.add(self.address)  # a waiter's connection doesn't count: it won't be back soon
        if not self.reuse():
            await self._connect()
            await self._admit()

    def reuse(self) -> bool:
        """Takes a socket from the pool, and returns whether there was one."""
        self._socket = self._pool.take(self.address, self.tls, self._priority) if self._pool else None
        self.kept = self._opened = self._socket is not None
        return self.kept

    async def _admit(self) -> None:
        """Marks a new socket as ready for use, after checking the cluster id if the address is a discovered one."""
        if self.address.cluster:  # the cluster id to expect; "" for a configured address
            await self._check_cluster()
        self._opened = True

    async def _connect(self) -> None:
        seconds = min(limits.CONNECT_SECONDS, self.seconds)
        self._socket = Socket(self.address.family, self._priority)
        try:
            await self._socket.connect(self.address.target, Timeout(self.driver, seconds))
        except NetworkError as e:
            e.connecting = True
            raise
        if self.tls is not None and self.address.endpoint.scheme == "https":
            self._socket.start_tls(self.tls, self.address.endpoint.host)
            await self._shake_hands(seconds)

    async def _shake_hands(self, seconds: float) -> None:
        await self.socket.shake_hands(Timeout(self.driver, seconds))

    def timeout(self, seconds: float) -> Timeout:
        """Returns a new Timeout for sending a request, or for reading its answer. PooledConnection overrides this."""
        return Timeout(self.driver, seconds)

    async def _check_cluster(self) -> None:
        """Raises unless the server answers with the expected cluster id. It reconnects if the server closes the
        connection after that."""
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
        """Adds the bytes that have arrived to the response, without waiting. Returns whether the response has grown or
        is complete."""
        if self.response.complete:
            raise NetworkError("the answer has ended")
        try:
            data = self.socket.receive()
            if data:
                self.response.feed(data)
            elif self.socket.ended:  # the peer has closed the connection, which b"" tells the parser
                self.response.feed(b"")
        except NetworkError as e:
            # A pooled connection that fails before any answer may just have been idle for too long. It gets its own
            # error, so that the node is not blamed.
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
        """Waits up to `seconds` for the first bytes of the answer, and returns whether they have arrived."""
        if not self.response.begun:
            with contextlib.suppress(TimedOut):
                await self.read(Timeout(self.driver, seconds, step=seconds))  # one long wait, not several short ones
        return self.response.begun

    async def receive(self, stream: bool = False) -> Response:
        """Reads the whole answer. If stream is true and the status is 200, it returns once the headers have arrived.

        All reads share one timeout. Otherwise a node that sends its answer very slowly would never time out."""
        response = self.response
        timeout = self.timeout(self.seconds)
        while not response.complete and not (stream and response.status == 200):
            await self.read(timeout)
        if stream and self._pool:  # a watch keeps its connection, so it won't be back soon
            self._pool.busy.discard(self.address)
        return response

    def close(self) -> None:
        """Returns the socket to the pool if it can carry another request, and closes it otherwise."""
        sock, self._socket = self._socket, None
        if self._pool:
            self._pool.busy.discard(self.address)
        if sock is None:
            return
        # The socket is reusable if no request was sent, or if the answer is complete and allows keep-alive.
        between_exchanges = not self._asked or self.response.complete and self.response.keep_alive
        if self._pool and self._opened and between_exchanges:
            self._pool.put(sock, self.address, self.tls, self._priority)
            return
        sock.close()
        if self._priority is Priority.HOLDER:
            # A holder's connection may have used one of the file descriptors that the process keeps in reserve. Refill
            # them.
            refill_spares()
