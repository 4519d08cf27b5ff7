"""The driver with blocking sockets and threads. Its coroutines never suspend, so they need no event loop."""

from __future__ import annotations

import socket
import ssl
import threading
import time
from collections.abc import Coroutine, Sequence
from typing import Any, cast

from ._driver import Job, Socket, T, Work


def run(coroutine: Coroutine[Any, Any, T]) -> T:
    try:
        coroutine.send(None)
    except StopIteration as done:
        return cast(T, done.value)
    raise AssertionError("a blocking call has suspended")


class Blocking:
    async def connect(self, family: int, target: tuple[Any, ...], seconds: float) -> Socket:
        sock = socket.socket(family, socket.SOCK_STREAM)
        try:
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            sock.settimeout(seconds)
            sock.connect(target)
        except BaseException:
            sock.close()
            raise
        return _Socket(sock)

    async def resolve(self, host: str, port: int) -> Sequence[tuple[Any, ...]]:
        return socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251 - there is no event loop

    def spawn(self, work: Work[None]) -> Job | None:
        thread = _Thread(target=lambda: run(work()), name="fencepost finds nodes", daemon=True)
        try:
            thread.start()
        except RuntimeError:  # out of threads, or the interpreter exits
            return None
        return thread

    async def finish(self, work: Work[T]) -> T:
        return await work()


class _Thread(threading.Thread):
    def running(self) -> bool:
        return self.is_alive()

    async def wait(self, seconds: float) -> None:
        self.join(seconds)


class _Socket:
    def __init__(self, sock: socket.socket) -> None:
        self._sock = sock

    async def start_tls(self, tls: ssl.SSLContext, host: str, seconds: float) -> None:
        self._sock.settimeout(seconds)
        self._sock = tls.wrap_socket(self._sock, server_hostname=host)

    async def send(self, data: bytes, seconds: float) -> None:
        self._sock.settimeout(seconds)
        self._sock.sendall(data)

    async def receive(self, seconds: float) -> bytes:
        self._sock.settimeout(seconds)
        return self._sock.recv(1 << 16)

    def close(self) -> None:
        self._sock.close()
