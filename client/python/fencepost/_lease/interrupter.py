"""Cancels the task that runs an `async with AsyncLease(...)` block, once the lease is lost."""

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

_AGAIN_SECONDS = 0.1  # how often to check a task that was cancelled and is still in the block
_MAX_CAUSES = 100  # the most exceptions that _chain follows


class Interrupter:
    """Watches one grant, and cancels the task in its block after a loss.

    It cancels only from callbacks of the event loop. The task is then suspended inside the block, so no cancellation
    can arrive after the block.

    One cancellation is not enough, because code can swallow it. So the Interrupter cancels repeatedly. But a task that
    is handling the cancellation gets limits.CLEANUP_SECONDS to clean up."""

    def __init__(self, grant: Grant, task: asyncio.Task[Any]) -> None:
        self._grant = grant
        self._task = task
        self.loop = task.get_loop()
        self._earlier = task.cancelling()  # the cancellations that were pending before the block
        # The exceptions that were already being handled when the block began, as in a retry inside `except LeaseLost`.
        # _cleans_up must not mistake their handling for this block's clean-up.
        self._old_errors = list(_chain(sys.exc_info()[1]))
        self._cancelled_at: float | None = None  # when the task was last cancelled; None if never
        self._stopped = False
        # Check at the lease's deadline (grant.left() is the seconds until then), and whenever the grant reports a loss.
        self._timer = self.loop.call_later(grant.left(), self._look)
        grant.on_loss = self._on_loss

    def _on_loss(self) -> None:
        with contextlib.suppress(RuntimeError):  # the loop is closed
            self.loop.call_soon_threadsafe(self._look)

    def _look(self) -> None:
        """Cancels the task if the lease is lost and a cancellation is due, and schedules the next check."""
        self._timer.cancel()
        if self._stopped or self._task.done():
            return
        if not self._grant.loss():  # the lease was renewed, so check again at its new deadline
            self._timer = self.loop.call_later(self._grant.left(), self._look)
            return
        self._timer = self.loop.call_later(_AGAIN_SECONDS, self._look)
        if self._cancelled_at is not None:
            since = monotonic() - self._cancelled_at
            # Don't cancel again if the last cancellation has only just been sent, or if the task is cleaning up and
            # still has time for that.
            if since < _AGAIN_SECONDS / 2 or since < limits.CLEANUP_SECONDS and self._cleans_up(self._task):
                return
            self._task.uncancel()  # undo our previous cancellation, so that all of ours count as one
        self._cancelled_at = monotonic()
        self._task.cancel(f"lease {self._grant.name} was lost")

    def stop(self) -> bool:
        """Stops watching. Returns True if this Interrupter has cancelled the task, and nobody else has."""
        self._stopped = True
        self._old_errors.clear()
        self._timer.cancel()
        fired = self._cancelled_at is not None
        # uncancel withdraws our cancellation, and returns how many remain. Any more than before the block are others'.
        return fired and self._task.uncancel() <= self._earlier

    def _cleans_up(self, future: object) -> bool:
        """Reports whether a task, or a task that it awaits, is cleaning up after a cancellation or a LeaseLost.

        Cleaning up means being in a finally, an except or an __aexit__ because of that exception. asyncio has no API
        for this question, so the code inspects the interpreter's internals. On an interpreter where that finds nothing,
        clean-up is cancelled like other work."""
        if not isinstance(future, asyncio.Task):
            return any(map(self._cleans_up, getattr(future, "_children", ())))  # the future of asyncio.gather has children
        coroutine: object = future.get_coro()
        while coroutine is not None:
            # If a suspended coroutine is handling an exception, that is among the last three objects that it refers to.
            if any(map(self._is_from_loss, gc.get_referents(coroutine)[-3:])):
                return True
            coroutine = getattr(coroutine, "cr_await", None)
        return self._cleans_up(getattr(future, "_fut_waiter", None))  # the future that the task awaits

    def _is_from_loss(self, handled: object) -> bool:
        """Reports whether `handled` is a CancelledError or a LeaseLost, or was raised while one of those was being
        handled. Exceptions from before the block don't count. `handled` may be any object."""
        for error in _chain(handled):
            if any(error is old for old in self._old_errors):
                return False
            if isinstance(error, (asyncio.CancelledError, LeaseLost)):
                return True
        return False


def _chain(error: object) -> Iterator[BaseException]:
    """Yields an exception, and then those that were being handled when it was raised. It yields nothing for other
    objects."""
    for _ in range(_MAX_CAUSES):
        if not isinstance(error, BaseException):
            return
        yield error
        error = error.__context__
