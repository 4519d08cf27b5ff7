"""The clocks that leases and timeouts count on.

They use time.clock_gettime where it exists, because test libraries such as freezegun stop
time.monotonic and time.time, and the cluster's time goes on."""

from __future__ import annotations

import sys
import time

Instant = tuple[float, float]  # on the monotonic clock, and on the wall clock

if sys.platform == "win32":

    def monotonic() -> float:
        return time.monotonic()

    def wall() -> float:
        return time.time()

else:

    def monotonic() -> float:
        return time.clock_gettime(time.CLOCK_MONOTONIC)

    def wall() -> float:
        return time.clock_gettime(time.CLOCK_REALTIME)


def clocks() -> Instant:
    """The monotonic clock may stand still while the machine sleeps, and the wall clock can be set
    back. What has ended by either of them has ended."""
    return monotonic(), wall()


def after(instant: Instant, seconds: float) -> Instant:
    return instant[0] + seconds, instant[1] + seconds


def until(instant: Instant, now: Instant) -> float:
    """The seconds until the first of the two clocks reaches the instant."""
    return min(instant[0] - now[0], instant[1] - now[1])
