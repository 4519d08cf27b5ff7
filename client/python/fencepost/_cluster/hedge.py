"""Attempts that are open side by side, so that a slow answer still counts."""

from __future__ import annotations

from typing import NamedTuple

from .. import _limits as limits
from .._errors import NetworkError
from .._http.connection import Connection
from .._http.messages import Secret
from .._runtime.clock import Instant


class Attempt(NamedTuple):
    connection: Connection
    sent: Instant
    token: Secret


class Hedge:
    """Owns the connections of attempts that were sent. Beyond so many, it closes the oldest."""

    def __init__(self, most: int) -> None:
        self._most = most
        self._open: list[Attempt] = []  # the oldest first

    async def first_answer(self, newest: Attempt, seconds: float, large: bool) -> Attempt:
        """Adds an attempt, and returns the first that has a whole answer. Raises NetworkError if the newest
        fails, or is overdue after so many seconds; then it stays open. A large answer earns more time with each byte."""
        self._open.append(newest)
        if len(self._open) > self._most:
            self._remove(self._open[0])
        timeout = newest.connection.timeout(seconds)
        allowed = seconds
        while True:
            await timeout.wait([attempt.connection.socket for attempt in self._open])
            for attempt in self._open[::-1]:
                if self._answered(attempt, attempt is newest):
                    return attempt
            if large:
                earned = len(newest.connection.response.body) / limits.SLOWEST_BYTES_PER_SECOND
                more = max(seconds, min(seconds + earned, limits.QUEUE_SECONDS)) - allowed
                timeout.left += more
                allowed += more

    def _answered(self, attempt: Attempt, newest: bool) -> bool:
        """Reads on. The failure of an older attempt is no news."""
        try:
            attempt.connection.read_now()
        except NetworkError:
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
        """Closes what is open."""
        while self._open:
            self._remove(self._open[0])
