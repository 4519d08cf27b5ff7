"""A non-blocking TCP socket with optional TLS, and the timeouts for waiting on it.

A Socket is tied to no thread and no event loop. It waits only through a Timeout, whose Driver either blocks the thread
or uses asyncio. TLS runs on memory buffers, which the Socket copies to and from the network."""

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

# By default, a Timeout waits in steps of this length. It charges at most one step when a socket is ready. So if this
# process is paused while the answer arrives, the pause costs the timeout no more than one step.
_STEP_SECONDS = 0.25
_READ_BYTES = 1 << 16
_MAX_READS = 16  # the most reads in a row without a wait
# Suppresses SIGPIPE. A program may have restored that signal's default action, which kills the process.
_NO_SIGPIPE = getattr(socket, "MSG_NOSIGNAL", 0)
# OpenSSL's X509_V_ERR_ codes for a certificate that no trusted CA has signed.
_UNKNOWN_ISSUER = (2, 18, 19, 20, 21)
# Those for the checks of VERIFY_X509_STRICT, which Python makes by default, and the other clients don't.
_NOT_STRICT = range(78, 95)
_STRICT_ADVICE = (
    "Python verifies certificates strictly: a CA needs the key usage keyCertSign, critical basic constraints and a subject key identifier, "
    "and a node's certificate an authority key identifier. Issue them again, as in docs/operations/tls.md"
)

_open: weakref.WeakSet[Socket] = weakref.WeakSet()  # the sockets that a forked child has to close


class Timeout:
    """A budget of seconds that counts only the time spent waiting for the peer (C21).

    A paused process or a late event loop doesn't use it up."""

    def __init__(self, driver: Driver, seconds: float, step: float = _STEP_SECONDS) -> None:
        self.left = seconds
        self._step = step
        self._driver = driver

    async def wait(self, sockets: Sequence[Socket], write: bool = False) -> None:
        """Waits for one step, or until one of the sockets is readable (or writable, with write). The caller calls it in
        a loop.

        It raises TimedOut only if the budget was already used up when it was called. So the caller always checks the
        sockets once more after the last wait."""
        if self.left <= 0:
            raise TimedOut("timed out")
        step = min(self.left, self._step)
        began = monotonic()
        ready = any(sock.ended for sock in sockets) or await self._driver.wait([sock.fileno() for sock in sockets], write, step)
        took = monotonic() - began
        # If a socket is ready, charge at most one step: any time beyond that was this process's own delay. If none is
        # ready, the peer was silent all along, so charge the whole time, and at least one step.
        self.left -= min(took, step) if ready else max(took, step)


class StagedTimeout(Timeout):
    """A Timeout that calls halfway when half of the time is used up, and expired when all of it is. It calls each at
    most once."""

    def __init__(self, driver: Driver, seconds: float, halfway: Callable[[], None], expired: Callable[[], None]) -> None:
        super().__init__(driver, seconds / 2)
        self._stages = [(halfway, seconds / 2), (expired, 0.0)]  # (callback, the seconds that are left after it)

    async def wait(self, sockets: Sequence[Socket], write: bool = False) -> None:
        if self.left <= 0 and self._stages:
            notify, self.left = self._stages.pop(0)
            notify()
        await super().wait(sockets, write)


class _Failures:
    """A context manager that turns a socket's errors into NetworkError.

    An OSError without an errno passes unchanged. It doesn't come from the socket, but from a signal handler, like the
    TimeoutError of a program that uses signal.alarm."""

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if isinstance(error, OSError) and error.errno is not None:
            raise NetworkError(str(error)) from error


_failures = _Failures()


class Socket:
    """A TCP socket whose methods raise NetworkError. A timeout or a cancellation loses no received data."""

    def __init__(self, family: int, priority: descriptors.Priority) -> None:
        self.ended = False  # True once the peer, or close, has closed the connection
        self._tls: ssl.SSLObject | None = None
        self._incoming = ssl.MemoryBIO()  # encrypted bytes from the network
        self._outgoing = ssl.MemoryBIO()  # encrypted bytes that are still to be sent
        with _failures:
            # This fails if too few file descriptors are left for a connection of this priority.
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
        """Reports whether the non-blocking connect has finished. Raises OSError if it has failed."""
        if code := self._raw.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            raise OSError(code, os.strerror(code))
        try:
            self._raw.getpeername()
        except OSError as e:
            if e.errno not in (errno.ENOTCONN, errno.EINVAL):  # these two mean "not connected yet"
                raise
            return False
        return True

    def start_tls(self, context: ssl.SSLContext, host: str) -> None:
        with _failures:
            # The final dot of an absolute DNS name is in no certificate, and TLS forbids it in the server name.
            self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname=host.removesuffix("."))

    async def shake_hands(self, timeout: Timeout) -> None:
        """Performs the TLS handshake, after start_tls. After a timeout, another call continues the same handshake."""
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
        """Sends data. It raises no error if the peer has closed the connection.

        The peer may have answered without reading the whole request, so the next read gets either that answer or the
        error."""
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
        """Returns the decrypted bytes that have arrived, without waiting. After b"", `ended` tells whether the
        connection is closed."""
        with _failures:
            data = self._receive_all()
            if not self._tls:
                return data
            self._incoming.write(data)
            parts = []
            try:
                while self._incoming.pending or self._tls.pending():
                    parts.append(self._tls.read(_READ_BYTES))
                    if not parts[-1]:  # the peer has closed the TLS session
                        raise ssl.SSLZeroReturnError
            except ssl.SSLWantReadError:
                pass
            except ssl.SSLZeroReturnError:
                self.ended = True
            return b"".join(parts)

    def _receive_all(self) -> bytes:
        """Returns the raw bytes that have arrived, without waiting, and sets `ended` if the peer has closed the
        connection."""
        parts: list[bytes] = []
        for _ in range(_MAX_READS):
            try:
                parts.append(self._raw.recv(_READ_BYTES))
            except BlockingIOError:
                break
            except ConnectionResetError:
                if not parts:
                    raise
                self.ended = True  # return the data that arrived before the reset
                break
            self.ended = self.ended or not parts[-1]
            if len(parts[-1]) < _READ_BYTES:
                break
        return b"".join(parts)

    def shut_down(self) -> None:
        """Ends the connection, but keeps the descriptor. That wakes a thread or task that waits for the socket."""
        with contextlib.suppress(OSError):
            self._raw.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Closes the socket without sending anything, not even TLS's close_notify. So a forked child can safely close
        its copy."""
        self.ended = True
        self._raw.close()

    def __del__(self) -> None:
        if hasattr(self, "_raw"):
            self._raw.close()  # avoids a ResourceWarning when a client with pooled connections is collected


def _shake_hands(tls: ssl.SSLObject) -> bool:
    """Advances the handshake. Returns True if it is complete, and False if it needs more data from the peer."""
    try:
        tls.do_handshake()
    except ssl.SSLWantReadError:
        return False
    except ssl.SSLCertVerificationError as e:
        if e.verify_code in _UNKNOWN_ISSUER:
            raise NetworkError(f"{e}: check the CA file, and that this is the API's port, not Raft's") from e
        if e.verify_code in _NOT_STRICT:
            raise NetworkError(f"{e}: {_STRICT_ADVICE}") from e
        raise
    return True


def _close_inherited() -> None:
    """Closes the parent's sockets in a forked child.

    The child's copy would keep a connection open after the parent has died, and with it the parent's place in a lease's
    queue."""
    for sock in list(_open):
        with contextlib.suppress(OSError):
            sock.close()
    descriptors.close_spares()  # the descriptors that the parent keeps in reserve for renewals


if sys.platform != "win32":
    os.register_at_fork(after_in_child=_close_inherited)
