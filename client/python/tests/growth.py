"""Counts what stays of a job that is repeated."""

import asyncio
import contextvars
import gc
import time

ROUNDS = 100
WARM_UP = 5

request: contextvars.ContextVar[object] = contextvars.ContextVar("request")


class Data:
    """What a program has in its context."""

    def __init__(self, lease: object = None) -> None:
        self.lease = lease


def live_objects() -> int:
    gc.collect()
    kinds = (type(item) for item in gc.get_objects())
    return sum(kind is Data or str(getattr(kind, "__module__", "")).partition(".")[0] == "fencepost" for kind in kinds)


def purge_cancelled_timers() -> None:
    """A cancelled timer keeps its context, and asyncio drops such timers only once it has over a hundred."""
    loop = asyncio.get_running_loop()
    for _ in range(1000):
        loop.call_later(3600, lambda: None).cancel()


async def assert_no_growth(before: int) -> None:
    """It polls, because hooks and background work let go a little later."""
    end = time.monotonic() + 30
    while (grown := live_objects() - before) >= ROUNDS / 2:
        assert time.monotonic() < end, f"{grown} objects have stayed after {ROUNDS} rounds"
        purge_cancelled_timers()
        await asyncio.sleep(0.1)
