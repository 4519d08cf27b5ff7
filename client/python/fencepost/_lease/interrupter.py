"""Cancels the task in an AsyncLease's block once the lease is lost."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import sys
from collections.abc import Iterator
from typing import Any

from .. import _limits as limits
from .._errors import LeaseLost
from .._runtime.clock import monotonic
from .grant import Grant

_AGAIN_SECONDS = 0.1  # between looks at a task that was cancelled
_MAX_CAUSES = 100  # exceptions that are followed in one chain


class Interrupter:
    """It cancels only from a timer, when the task is suspended inside the block, so no cancellation arrives after the block.

    One cancellation is not enough, because code can swallow it: asyncio.wait_for does before Python 3.12.
    So it cancels again and again, but leaves a task that handles the cancellation some time to clean up."""

    def __init__(self, grant: Grant, task: asyncio.Task[Any]) -> None:
        self._grant = grant
        self._task = task
        self.loop = task.get_loop()
        if sys.version_info >= (3, 11):
            self._earlier = task.cancelling()
        # A block may begin in an except, such as a retry after a loss. Handling that exception is no cleanup of this block.
        self._old_errors = list(_chain(sys.exc_info()[1]))
        self._cancelled_at: float | None = None
        self._stopped = False
        self._timer = self.loop.call_later(grant.left(), self._look)
        grant.on_loss = self._on_loss

    def _on_loss(self) -> None:
        with contextlib.suppress(RuntimeError):  # the loop is closed
            self.loop.call_soon_threadsafe(self._look)

    def _look(self) -> None:
        self._timer.cancel()
        if self._stopped or self._task.done():
            return
        if not self._grant.loss():
            self._timer = self.loop.call_later(self._grant.left(), self._look)
            return
        self._timer = self.loop.call_later(_AGAIN_SECONDS, self._look)
        if self._cancelled_at is not None:
            since = monotonic() - self._cancelled_at
            if since < _AGAIN_SECONDS / 2 or since < limits.CLEANUP_SECONDS and self._cleans_up(self._task):
                return
            if sys.version_info >= (3, 11):
                self._task.uncancel()  # all of ours count as one
        self._cancelled_at = monotonic()
        self._task.cancel(f"lease {self._grant.name} was lost")

    def stop(self) -> bool:
        """True: it has cancelled the task, and nobody else has. Before Python 3.11, a task doesn't count the others."""
        self._stopped = True
        self._old_errors.clear()
        self._timer.cancel()
        fired = self._cancelled_at is not None
        if sys.version_info >= (3, 11):
            return fired and self._task.uncancel() <= self._earlier
        return fired

    def _cleans_up(self, future: object) -> bool:
        """Whether a task, or one that it awaits, is in a finally, an except or an __aexit__ because of a cancellation or a LeaseLost.

        asyncio has no interface for this. On an interpreter where it finds nothing, cleanup is cancelled like other work."""
        if not isinstance(future, asyncio.Task):
            return any(map(self._cleans_up, getattr(future, "_children", ())))  # of asyncio.gather
        coroutine: object = future.get_coro()
        while coroutine is not None:
            # The exception that a suspended coroutine is handling is among the last three things that it refers to.
            if any(map(self._is_from_loss, gc.get_referents(coroutine)[-3:])):
                return True
            coroutine = getattr(coroutine, "cr_await", None)
        return self._cleans_up(getattr(future, "_fut_waiter", None))

    def _is_from_loss(self, handled: object) -> bool:
        for error in _chain(handled):
            if any(error is old for old in self._old_errors):
                return False
            if isinstance(error, (asyncio.CancelledError, LeaseLost)):
                return True
        return False


def _chain(error: object) -> Iterator[BaseException]:
    """An exception, and those that were being handled when it was raised."""
    for _ in range(_MAX_CAUSES):
        if not isinstance(error, BaseException):
            return
        yield error
        error = error.__context__
