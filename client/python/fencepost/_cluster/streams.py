"""Reads one node's server-sent events, and decides when to leave that node. Watches and mirrors share this code.

Nodes is the client's view of the cluster. It chooses the node for the next stream."""

import random
from collections.abc import Mapping

from .. import _limits as limits
from .._errors import Error, NetworkError, Refused, TimedOut
from .._http.connection import Connection
from .._http.socket import Timeout
from .._runtime.clock import monotonic
from .causes import Causes
from .nodes import Nodes

Message = Mapping[bytes, bytes]  # the fields of one server-sent message, such as b"event", b"data" and b"id"


class Closed(Exception):
    """Stops the retries of opening a stream, once its watch or mirror is closed."""


class Stream:
    """An open stream of server-sent events. It is given up after `silence` seconds without a byte."""

    def __init__(self, nodes: Nodes, connection: Connection, silence: float, causes: Causes) -> None:
        self.connection = connection
        self._nodes = nodes
        self._silence = silence
        self._causes = causes  # the recent failures of the watch or mirror, which outlasts this stream
        self._heard = monotonic()  # when the stream last delivered data
        self._late = 0.0  # the seconds since then in which this process could not run

    def has_old_tls(self) -> bool:
        """Reports whether the TLS files have changed. The new ones may no longer trust this stream's CA (C16)."""
        return self.connection.tls is not self._nodes.credentials.tls

    async def read(self) -> list[Message]:
        """Waits briefly for data, and returns the complete messages, if any. Cancelling it loses no data.

        Raises NetworkError if the stream has broken, and its subclass TimedOut if the node is silent."""
        began = monotonic()
        self._nodes.refresh()  # starts DNS lookups and polls for members, if they are due
        await self._nodes.credentials.refresh()  # rereads the auth token and TLS files, if that is due
        body = self.connection.response.body
        if b"\n\n" not in body:
            try:
                # The timeout is short, so that the caller soon notices if it has been closed.
                await self.connection.read(Timeout(self.connection.driver, limits.PROBE_SECONDS))
            except TimedOut:
                self._late += max(0.0, monotonic() - began - limits.PROBE_SECONDS)
                if self._is_dead():
                    raise
                return []
            self._heard = monotonic()
            self._late = 0.0
        *messages, body[:] = bytes(body).split(b"\n\n")  # an incomplete last message stays in body
        if messages:
            self._causes.clear()
        return [_parse(message) for message in messages]

    def _is_dead(self) -> bool:
        """Reports whether to give up the stream, after a read that has found no data."""
        # Another call has found the node silent, and has moved on. A stream that has delivered since then stays (C25).
        if self._nodes.silent_since(self.connection.address) > self._heard:
            return True
        return monotonic() - self._heard - self._late >= self._silence  # our own lateness is not the node's (C21)

    def blame_node(self, error: NetworkError) -> None:
        """Makes the client switch to another node. After a timeout, it also avoids this one for a while."""
        self._causes.note(self.connection.address, error)
        self._nodes.failed(self.connection.address, self._silence if isinstance(error, TimedOut) else 0.0)


def _parse(message: bytes) -> Message:
    """Splits a message into its fields. Each line is "name: value"."""
    return {name: value.strip() for name, _, value in (line.partition(b":") for line in message.split(b"\n"))}


def is_final(error: Error) -> bool:
    """Reports whether the error is a node's refusal, other than a rate limit (429). A proxy's refusal has no code."""
    return isinstance(error, Refused) and bool(error.code) and error.status != 429


async def pause_after(nodes: Nodes, what: str, causes: Causes) -> None:
    """Logs why a stream could not be opened, unless a warning was logged recently, and sleeps for about a second."""
    nodes.waiters.get().warn(what, str(causes))
    await nodes.driver.sleep(random.uniform(0.5, 1.5) * limits.CONNECT_SECONDS)
