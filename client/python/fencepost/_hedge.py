"""Attempts that are open side by side, so that a slow answer still counts."""

from __future__ import annotations

import socket
import time
from typing import NamedTuple

from . import _limits as limits
from ._connection import Connection
from ._http import Secret

_POLL_SECONDS = 0.05  # for one look at all connections: a driver can wait for only one at a time


class Attempt(NamedTuple):
    connection: Connection
    sent: tuple[float, float]  # on both clocks
    token: Secret


class Hedge:
    """Owns the connections of attempts that were sent. Beyond so many, it closes the oldest."""

    def __init__(self, most: int) -> None:
        self._most = most
        self._open: list[Attempt] = []  # the oldest first

    async def first_answer(self, newest: Attempt, seconds: float, large: bool) -> Attempt:
        """Adds an attempt, and returns the first that has a whole answer. Raises OSError if the newest
        fails, or is overdue after so many seconds; then it stays open. A large answer earns more time with each byte."""
        self._open.append(newest)
        if len(self._open) > self._most:
            self._remove(self._open[0])
        began = time.monotonic()
        while True:
            earned = len(newest.connection.response.body) / limits.SLOWEST_BYTES_PER_SECOND if large else 0.0
            left = began + max(seconds, min(seconds + earned, limits.QUEUE_SECONDS)) - time.monotonic()
            if left <= 0:
                raise socket.timeout("timed out")
            step = left if len(self._open) == 1 else min(left, _POLL_SECONDS) / len(self._open)
            for attempt in self._open[::-1]:
                if await self._answered(attempt, step, attempt is newest):
                    return attempt

    async def _answered(self, attempt: Attempt, seconds: float, newest: bool) -> bool:
        """Reads on. The failure of an older attempt is no news."""
        try:
            await attempt.connection.read(seconds)
        except socket.timeout:
            return False
        except OSError:
            self._remove(attempt)
            if newest:
                raise
            return False
        response = attempt.connection.response
        if not response.complete:
            return False
        while response.status == 200 and self._open[0] is not attempt:  # older answers would add nothing
            self._remove(self._open[0])
        self._remove(attempt)
        return newest or response.status < 500

    def _remove(self, attempt: Attempt) -> None:
        self._open.remove(attempt)
        attempt.connection.close()

    def close(self) -> None:
        """Closes what is open. The hedge can be used again."""
        while self._open:
            self._remove(self._open[0])
