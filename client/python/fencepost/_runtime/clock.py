"""The clocks that measure leases and timeouts.

They use time.clock_gettime where it exists, because test libraries such as freezegun freeze time.monotonic and
time.time. The client's clocks must keep running then, since the cluster still expires the lease."""

import sys
import time

Instant = tuple[float, float]  # one moment, as (monotonic clock, wall clock), in seconds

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
    """Returns the current time on both clocks.

    Neither clock is enough alone: the monotonic clock may stop while the machine sleeps, and the wall clock can be set
    back. So a deadline has passed as soon as either clock says so."""
    return monotonic(), wall()


def after(instant: Instant, seconds: float) -> Instant:
    return instant[0] + seconds, instant[1] + seconds


def until(instant: Instant, now: Instant) -> float:
    """Returns the seconds from now until instant, by the clock that gets there first. They are negative if it has
    passed."""
    return min(instant[0] - now[0], instant[1] - now[1])
