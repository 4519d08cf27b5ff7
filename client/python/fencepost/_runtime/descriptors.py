"""Shares the file descriptors of the process, so that waiters can't cost a holder its lease.

This runs in the background, also while a program's test has patched open. So the functions are bound at import."""

from __future__ import annotations

import contextlib
import enum
import errno
import math
import os
import socket
import sys
from io import FileIO
from os import close as close_descriptor
from os import open as open_descriptor

from .._errors import NoDescriptor

if sys.platform != "win32":
    from resource import RLIM_INFINITY, RLIMIT_NOFILE, getrlimit

_SPARE_DESCRIPTORS = 4  # that stay open, and are closed to make room for a renewal or a release
_MAX_HEADROOM = 256  # descriptors that waiters leave to others; a quarter of a smaller limit

_spares: list[int] = []


class Priority(enum.Enum):
    WAITER = enum.auto()  # stays open for long, so it leaves some descriptors free
    NORMAL = enum.auto()
    HOLDER = enum.auto()  # a renewal, a release or a cancel, which may use the spare descriptors


def ceiling(priority: Priority) -> float:
    """A connection may use the descriptors below this number. The system hands out the lowest free
    number, so a high one shows that few are left, whoever has the others."""
    if sys.platform == "win32" or priority is not Priority.WAITER:
        return math.inf
    limit = getrlimit(RLIMIT_NOFILE)[0]
    return math.inf if limit == RLIM_INFINITY else limit - min(limit // 4, _MAX_HEADROOM)


def is_scarce(descriptor: int) -> bool:
    """Whether its number shows that the process uses a quarter of its descriptors."""
    if sys.platform == "win32":
        return False
    limit = getrlimit(RLIMIT_NOFILE)[0]
    return limit != RLIM_INFINITY and descriptor >= limit // 4


def part_used() -> float:
    """Which part of its descriptors the process uses at least, from 0 to 1. It goes by the lowest free number."""
    if sys.platform == "win32":
        return 0.0
    limit = getrlimit(RLIMIT_NOFILE)[0]
    try:
        with FileIO(os.devnull) as probe:
            return 0.0 if limit == RLIM_INFINITY else probe.fileno() / limit
    except OSError as e:
        return 1.0 if e.errno in (errno.EMFILE, errno.ENFILE) else 0.0


def open_socket(family: int, priority: Priority) -> socket.socket:
    """Raises NoDescriptor, or another OSError."""
    if priority is not Priority.HOLDER:
        refill_spares()
    while True:
        try:
            sock = socket.socket(family, socket.SOCK_STREAM)
            break
        except OSError as e:
            if e.errno not in (errno.EMFILE, errno.ENFILE):
                raise
            if priority is not Priority.HOLDER or not _close_spare():
                raise NoDescriptor("too many open files in this process: raise its limit (ulimit -n)") from e
    if sock.fileno() >= ceiling(priority):
        sock.close()
        raise NoDescriptor("too many open files in this process for another waiter: raise its limit (ulimit -n)")
    return sock


def has_spares() -> bool:
    return len(_spares) >= _SPARE_DESCRIPTORS


def refill_spares() -> None:
    for _ in range(_SPARE_DESCRIPTORS - len(_spares)):
        try:
            _spares.append(open_descriptor(os.devnull, os.O_RDONLY))
        except OSError as e:
            if e.errno is None:  # from a signal handler
                raise
            return


def close_spares() -> None:
    while _close_spare():
        pass


def _close_spare() -> bool:
    try:
        spare = _spares.pop()
    except IndexError:
        return False
    with contextlib.suppress(OSError):
        close_descriptor(spare)
    return True
