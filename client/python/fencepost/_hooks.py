"""Hooks are the program's callbacks for the events of its leases. This file calls them in background threads (C23).

Each `with` block of a lease has a HookQueue, which keeps its calls in order. One _Runner per process provides the
threads."""

import atexit
import collections
import contextvars
import dataclasses
import inspect
import sys
import threading
import time
from collections.abc import Callable, Sequence
from typing import Any

from ._errors import Error, LeaseLost, log
from ._runtime.clock import monotonic
from ._runtime.process import PerProcess

_MAX_THREADS = 16  # the most threads that call hooks, per process
_MAX_QUEUED = 10_000  # with this many calls queued in a process, new leases get no hooks
_EXIT_SECONDS = 2.0  # how long an exiting process waits for the queued calls


@dataclasses.dataclass(frozen=True)
class Hooks:
    """Callbacks for the events of a lease.

    The first argument is the Lease or AsyncLease, except that `waiting` gets the lease's name. For each lease that is
    acquired, `acquired` is called, and later exactly one of `lost` and `released`.

    Hooks run in a background thread, even with asyncio, and those of one lease run in order. An exception in a hook is
    logged. A hook that raises or blocks never causes the loss of a lease."""

    waiting: Callable[[str], object] | None = None  # called once for each acquire that has to queue
    acquired: Callable[[Any, float], object] | None = None  # also gets the seconds that the acquire took
    # Called after a failed renewal attempt, but skipped while any other hook call of the same lease is still queued.
    renewal_failed: Callable[[Any, Error], object] | None = None
    lost: Callable[[Any, LeaseLost], object] | None = None
    released: Callable[[Any], object] | None = None

    def __post_init__(self) -> None:
        for name, hook in vars(self).items():
            if hook is not None and not callable(hook):
                raise TypeError(f"the hook {name} must be a function, not {type(hook).__name__}")
            if inspect.iscoroutinefunction(hook):
                raise TypeError(f"the hook {name} must be a plain function, because hooks run in a thread: use asyncio.run_coroutine_threadsafe in it")


def check_hooks(hooks: Hooks | None) -> Hooks | None:
    if hooks is not None and not isinstance(hooks, Hooks):
        raise TypeError(f"hooks must be a fencepost.Hooks, not {type(hooks).__name__}")
    return hooks


class HookQueue:
    """The pending hook calls of one `with` block. The hooks see the context variables of the code that entered the
    block."""

    def __init__(self, sets: Sequence[Hooks]) -> None:
        # The Hooks objects to call: the client's, then the lease's. It is empty if the process has too many queued
        # calls.
        self._sets = sets if sets and _runner.get().has_room() else ()
        self._context = contextvars.copy_context()
        self._calls: collections.deque[tuple[str, tuple[object, ...]]] = collections.deque()  # (the hook's name, its arguments)
        self._running = threading.Lock()  # held by the thread in run; nobody waits for it
        self._over = False  # True once the hook `lost` or `released` has been called; no hook follows those

    def has(self, name: str) -> bool:
        return any(getattr(hooks, name) for hooks in self._sets)

    def call(self, name: str, *arguments: object) -> None:
        """Queues a call of the named hook, and returns without waiting for it."""
        # Skip a hook that is not set. Also skip renewal_failed while calls are queued, so that they can't pile up.
        if not self.has(name) or name == "renewal_failed" and self._calls:
            return
        self._calls.append((name, arguments))
        _runner.get().add(self)

    def run(self) -> None:
        """Makes the queued calls in order, unless another thread is already making them.

        The outer loop picks up a call that is queued just before the lock is unlocked."""
        while self._calls and self._running.acquire(blocking=False):
            try:
                while self._calls:
                    self._run_one(*self._calls.popleft())
            finally:
                self._running.release()

    def _run_one(self, name: str, arguments: tuple[object, ...]) -> None:
        if self._over:  # a renewal_failed can be queued just after the lease's end
            return
        self._over = name in ("lost", "released")
        for hooks in self._sets:
            try:
                if hook := getattr(hooks, name):
                    self._context.run(hook, *arguments)
            except BaseException:  # noqa: BLE001 - sys.exit in a hook must not end this thread
                log.exception("the hook %s has failed", name)


class _Runner:
    """Runs HookQueues in threads that it starts on demand.

    A thread must hold one of the locks in _slots, which limits their number. The thread takes the lock itself, so an
    interrupt of the code that starts it can't leak a slot."""

    def __init__(self) -> None:
        self._ready: collections.deque[HookQueue] = collections.deque()  # a queue appears once for each of its calls
        self._slots = [threading.Lock() for _ in range(_MAX_THREADS)]
        self._full = False  # the limit was reached at the last call of has_room
        atexit.register(_flush)
        if util := sys.modules.get("multiprocessing.util"):  # the children of multiprocessing exit without running atexit
            util.Finalize(None, _flush, exitpriority=0)

    def has_room(self) -> bool:
        """Reports whether new leases still get hooks. It logs a warning when the limit is reached."""
        was_full = self._full
        self._full = len(self._ready) >= _MAX_QUEUED
        if self._full and not was_full:
            log.warning("%d calls of hooks are queued, so new leases get no hooks: a hook is slow, or blocks", len(self._ready))
        return not self._full

    def add(self, queue: HookQueue) -> None:
        self._ready.append(queue)
        if all(slot.locked() for slot in self._slots):
            return
        try:
            # The thread serves all leases, so it must not inherit the caller's context.
            threading.Thread(target=self._work, name="fencepost calls hooks", daemon=True, context=contextvars.Context()).start()
        except RuntimeError:  # no thread can be started now, so a later thread makes the call
            pass

    def _work(self) -> None:
        """Runs ready queues until none is left. The thread exits early if all slots are taken."""
        while self._ready:
            slot = next((slot for slot in self._slots if slot.acquire(blocking=False)), None)
            if slot is None:
                return
            try:
                self._ready.popleft().run()
            except IndexError:  # another thread was faster
                pass
            finally:
                slot.release()

    def is_busy(self) -> bool:
        return bool(self._ready) or any(slot.locked() for slot in self._slots)


def _flush() -> None:
    """Waits up to _EXIT_SECONDS for the queued calls, when the process exits."""
    end = monotonic() + _EXIT_SECONDS
    while _runner.get().is_busy() and monotonic() < end:
        time.sleep(0.005)


_runner = PerProcess(_Runner)  # get() returns this process's _Runner; a forked child gets a new one
