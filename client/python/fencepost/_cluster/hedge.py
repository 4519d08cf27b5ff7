"""Hedging: when an attempt is overdue, it stays open while the next one starts, and the first answer wins (C18)."""

from typing import NamedTuple

from .. import _limits as limits
from .._errors import NetworkError
from .._http.connection import Connection
from .._http.messages import Secret
from .._runtime.clock import Instant


class Attempt(NamedTuple):
    """A request that has been sent, and awaits its answer."""

    connection: Connection
    sent: Instant
    token: Secret  # the auth token that it carries


class Hedge:
    """Owns the open attempts of one call, and closes their connections. It keeps at most `most` attempts open, and
    closes the oldest to make room."""

    def __init__(self, most: int) -> None:
        self._most = most
        self._open: list[Attempt] = []  # the oldest first

    async def first_answer(self, newest: Attempt, seconds: float, large: bool) -> Attempt:
        """Adds the attempt `newest`, and returns the first open attempt that has a complete answer.

        Raises NetworkError if the newest attempt fails. Raises its subclass TimedOut if no answer is complete after
        `seconds`; the attempts then stay open, and the caller may add another. If large is true, the answer may be big,
        and the timeout grows with each byte that arrives."""
        self._open.append(newest)
        if len(self._open) > self._most:
            self._remove(self._open[0])
        timeout = newest.connection.timeout(seconds)
        allowed = seconds  # the total timeout so far
        while True:
            # This raises TimedOut once timeout.left is used up.
            await timeout.wait([attempt.connection.socket for attempt in self._open])
            for attempt in self._open[::-1]:
                if self._answered(attempt, attempt is newest):
                    return attempt
            if large:
                # Allow as much extra time as the bytes so far would take at the slowest acceptable rate. The total is
                # at most QUEUE_SECONDS (20 s), but never less than `seconds`.
                earned = len(newest.connection.response.body) / limits.SLOWEST_BYTES_PER_SECOND
                more = max(seconds, min(seconds + earned, limits.QUEUE_SECONDS)) - allowed
                timeout.left += more
                allowed += more

    def _answered(self, attempt: Attempt, newest: bool) -> bool:
        """Reads what has arrived for an attempt, and reports whether it has an answer to return. A finished attempt is
        removed.

        The network error or 5xx of an older attempt is ignored, because the call has already moved on from it."""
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
        while response.status == 200 and self._open[0] is not attempt:  # after a success, older attempts are useless
            self._remove(self._open[0])
        self._remove(attempt)
        return newest or response.status < 500

    def _remove(self, attempt: Attempt) -> None:
        self._open.remove(attempt)
        attempt.connection.close()

    def close(self) -> None:
        """Closes all attempts that are still open."""
        while self._open:
            self._remove(self._open[0])
