"""A non-blocking TCP socket with optional TLS. It belongs to no thread and no event loop."""

from __future__ import annotations

import contextlib
import errno
import os
import socket
import ssl
import sys
import weakref
from collections.abc import Callable, Sequence
from typing import Any

from .._errors import NetworkError, TimedOut
from .._runtime import descriptors
from .._runtime.clock import monotonic
from .._runtime.driver import Driver

_STEP_SECONDS = 0.25  # of one wait; also the most that one delay of this process takes from a timeout
_READ_BYTES = 1 << 16
_MAX_READS = 16  # in a row, without a wait
_NO_SIGPIPE = getattr(socket, "MSG_NOSIGNAL", 0)  # a program may have restored that signal's default, which kills it

_open: weakref.WeakSet[Socket] = weakref.WeakSet()


class Timeout:
    """Counts only the time spent waiting for the peer. A paused process or a late event loop doesn't use it up."""

    def __init__(self, driver: Driver, seconds: float, step: float = _STEP_SECONDS) -> None:
        self.left = seconds
        self._step = step
        self._driver = driver

    async def wait(self, sockets: Sequence[Socket], write: bool = False) -> None:
        """Waits a moment for any of the sockets. It raises TimedOut only at its start, so the caller
        always has one more look at the sockets after the last wait."""
        if self.left <= 0:
            raise TimedOut("timed out")
        step = min(self.left, self._step)
        began = monotonic()
        ready = any(sock.ended for sock in sockets) or await self._driver.wait([sock.fileno() for sock in sockets], write, step)
        took = monotonic() - began
        self.left -= min(took, step) if ready else max(took, step)


class StagedTimeout(Timeout):
    """Calls one function when half of the time is used, and another when all is. It calls each at most once."""

    def __init__(self, driver: Driver, seconds: float, halfway: Callable[[], None], expired: Callable[[], None]) -> None:
        super().__init__(driver, seconds / 2)
        self._stages = [(halfway, seconds / 2), (expired, 0.0)]  # each with the time that follows it

    async def wait(self, sockets: Sequence[Socket], write: bool = False) -> None:
        if self.left <= 0 and self._stages:
            notify, self.left = self._stages.pop(0)
            notify()
        await super().wait(sockets, write)


class _Failures:
    """Turns a socket's errors into NetworkError. An OSError without a number is not a socket's: it comes
    from a signal handler, like the TimeoutError of a program that uses signal.alarm."""

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if isinstance(error, OSError) and error.errno is not None:
            raise NetworkError(str(error)) from error


_failures = _Failures()


class Socket:
    """Methods raise NetworkError. A timeout or a cancellation loses no received data."""

    def __init__(self, family: int, priority: descriptors.Priority) -> None:
        self.ended = False  # the peer has closed it
        self._tls: ssl.SSLObject | None = None
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        with _failures:
            self._raw = descriptors.open_socket(family, priority)
            self._raw.setblocking(False)
            self._raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        _open.add(self)

    def fileno(self) -> int:
        return self._raw.fileno()

    async def connect(self, target: tuple[Any, ...], timeout: Timeout) -> None:
        with _failures:
            with contextlib.suppress(BlockingIOError, InterruptedError):
                self._raw.connect(target)
            while not self._connected():
                await timeout.wait([self], write=True)

    def _connected(self) -> bool:
        if code := self._raw.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            raise OSError(code, os.strerror(code))
        try:
            self._raw.getpeername()
        except OSError as e:
            if e.errno not in (errno.ENOTCONN, errno.EINVAL):
                raise
            return False
        return True

    def start_tls(self, context: ssl.SSLContext, host: str) -> None:
        with _failures:
            # The final dot of an absolute DNS name is in no certificate, and TLS forbids it in the server name.
            self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname=host.removesuffix("."))

    async def shake_hands(self, timeout: Timeout) -> None:
        """Follows start_tls. After a timeout, another call continues the handshake."""
        with _failures:
            while self._tls and not _shake_hands(self._tls):
                await self._send_all(self._outgoing.read(), timeout)
                await timeout.wait([self])
                data = self._receive_all()
                if data.startswith(b"HTTP/"):  # detect plain HTTP here, because OpenSSL's error for it differs between versions
                    raise NetworkError("the server does not speak TLS: to use it unencrypted, write its endpoint with http://")
                self._incoming.write(data)
                if self.ended:
                    self._incoming.write_eof()
            await self._send_all(self._outgoing.read(), timeout)

    async def send(self, data: bytes, timeout: Timeout) -> None:
        """If the peer has closed the connection, the next read says so: it may have answered without reading everything."""
        with _failures:
            if self._tls:
                rest = memoryview(data)
                while rest:
                    rest = rest[self._tls.write(rest) :]
                data = self._outgoing.read()
            await self._send_all(data, timeout)

    async def _send_all(self, data: bytes, timeout: Timeout) -> None:
        rest = memoryview(data)
        while rest:
            try:
                rest = rest[self._raw.send(rest, _NO_SIGPIPE) :]
            except BlockingIOError:
                await timeout.wait([self], write=True)
            except (BrokenPipeError, ConnectionResetError):
                return

    def receive(self) -> bytes:
        """Returns what has arrived, without waiting. That can be nothing; see also ended."""
        with _failures:
            data = self._receive_all()
            if not self._tls:
                return data
            self._incoming.write(data)
            parts = []
            try:
                while self._incoming.pending or self._tls.pending():
                    parts.append(self._tls.read(_READ_BYTES))
                    if not parts[-1]:
                        raise ssl.SSLZeroReturnError
            except ssl.SSLWantReadError:
                pass
            except ssl.SSLZeroReturnError:
                self.ended = True
            return b"".join(parts)

    def _receive_all(self) -> bytes:
        parts: list[bytes] = []
        for _ in range(_MAX_READS):
            try:
                parts.append(self._raw.recv(_READ_BYTES))
            except BlockingIOError:
                break
            except ConnectionResetError:
                if not parts:
                    raise
                self.ended = True  # the answer came before the reset
                break
            self.ended = self.ended or not parts[-1]
            if len(parts[-1]) < _READ_BYTES:
                break
        return b"".join(parts)

    def close(self) -> None:
        """Sends nothing, so a forked child can close its copy."""
        self.ended = True
        self._raw.close()

    def __del__(self) -> None:
        if hasattr(self, "_raw"):
            self._raw.close()  # a kept connection ends with its client, without a ResourceWarning


def _shake_hands(tls: ssl.SSLObject) -> bool:
    try:
        tls.do_handshake()
    except ssl.SSLWantReadError:
        return False
    return True


def _close_inherited() -> None:
    """A child's copy of a connection would keep it open, and so keep a dead parent's place in a queue."""
    for sock in list(_open):
        with contextlib.suppress(OSError):
            sock.close()
    descriptors.close_spares()


if sys.platform != "win32":
    os.register_at_fork(after_in_child=_close_inherited)
