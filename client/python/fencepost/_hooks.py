"""The program's hooks, and the threads that call them."""

from __future__ import annotations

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

_MAX_THREADS = 16  # in a process
_MAX_QUEUED = 10_000  # calls in a process; beyond that, new leases get no hooks
_EXIT_SECONDS = 2.0  # that the end of the process waits for them


@dataclasses.dataclass(frozen=True)
class Hooks:
    """Functions that are told what becomes of leases. The first argument is the Lease or AsyncLease;
    waiting gets the name. Each lease gets acquired, and then exactly one of lost and released.

    They run in a background thread, also with asyncio, and those of one lease run in order.
    A hook that raises is logged. One that raises or blocks costs no lease."""

    waiting: Callable[[str], object] | None = None  # once for each acquire that has to queue
    acquired: Callable[[Any, float], object] | None = None  # with the seconds that the acquire took
    renewal_failed: Callable[[Any, Error], object] | None = None  # left out while an earlier hook of the lease is queued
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
    """The calls of hooks for one block. They see the context variables of the code that entered it."""

    def __init__(self, sets: Sequence[Hooks]) -> None:
        self._sets = sets if sets and _runner.get().has_room() else ()
        self._context = contextvars.copy_context()
        self._calls: collections.deque[tuple[str, tuple[object, ...]]] = collections.deque()
        self._running = threading.Lock()  # nobody waits for it
        self._over = False  # lost or released has had its turn

    def has(self, name: str) -> bool:
        return any(getattr(hooks, name) for hooks in self._sets)

    def call(self, name: str, *arguments: object) -> None:
        if not self.has(name) or name == "renewal_failed" and self._calls:
            return
        self._calls.append((name, arguments))
        _runner.get().add(self)

    def run(self) -> None:
        while self._calls and self._running.acquire(blocking=False):
            try:
                while self._calls:
                    self._run_one(*self._calls.popleft())
            finally:
                self._running.release()

    def _run_one(self, name: str, arguments: tuple[object, ...]) -> None:
        if self._over:  # a failed renewal has crossed the end of its lease
            return
        self._over = name in ("lost", "released")
        for hooks in self._sets:
            try:
                if hook := getattr(hooks, name):
                    self._context.run(hook, *arguments)
            except BaseException:  # noqa: BLE001 - sys.exit in a hook must not end this thread
                log.exception("the hook %s has failed", name)


class _Runner:
    """Starts threads when there are calls. A thread claims its slot itself, so an interrupt of the caller can't leak one."""

    def __init__(self) -> None:
        self._ready: collections.deque[HookQueue] = collections.deque()
        self._slots = [threading.Lock() for _ in range(_MAX_THREADS)]
        self._full = False
        atexit.register(_flush)
        if util := sys.modules.get("multiprocessing.util"):  # its children exit without atexit
            util.Finalize(None, _flush, exitpriority=0)

    def has_room(self) -> bool:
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
            threading.Thread(target=self._work, name="fencepost calls hooks", daemon=True).start()
        except RuntimeError:  # out of threads, or the interpreter exits: the next thread makes the call
            pass

    def _work(self) -> None:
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
    end = monotonic() + _EXIT_SECONDS
    while _runner.get().is_busy() and monotonic() < end:
        time.sleep(0.005)


_runner = PerProcess(_Runner)
