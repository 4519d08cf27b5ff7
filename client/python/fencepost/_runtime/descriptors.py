"""Rations the process's file descriptors, so that a lease's renewal can still open a connection when few are left
(C20).

Each waiter for a lease keeps a connection open, so many waiters could use up all descriptors. Two things prevent that
from costing a holder its lease. Waiters may not use the last descriptors below the process's limit. And the process
keeps a few "spare" descriptors open on /dev/null, which it closes when a holder needs one.

This code also runs in background threads, at times when a program's test may have replaced open or os.open with a mock.
So it imports the real functions under its own names."""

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

_SPARE_DESCRIPTORS = 4  # how many spare descriptors to keep open
_MAX_HEADROOM = 256  # how many descriptors waiters leave free, but at most a quarter of the limit

_spares: list[int] = []  # the spare descriptors that are open


class Priority(enum.Enum):
    """What a connection is for, which decides the descriptors that it may use."""

    WAITER = enum.auto()  # an acquire that waits: it stays open for long, so it must leave some descriptors free
    NORMAL = enum.auto()
    HOLDER = enum.auto()  # a renewal, a release or a cancel, which may use the spare descriptors


def ceiling(priority: Priority) -> float:
    """Returns the limit for the descriptor's number of a connection with this priority. Only waiters have a limit.

    The system always hands out the lowest free number. So a high number shows that few descriptors are left, whichever
    part of the program uses the others."""
    if sys.platform == "win32" or priority is not Priority.WAITER:
        return math.inf
    limit = getrlimit(RLIMIT_NOFILE)[0]
    return math.inf if limit == RLIM_INFINITY else limit - min(limit // 4, _MAX_HEADROOM)


def is_scarce(descriptor: int) -> bool:
    """Reports whether at least a quarter of the process's descriptors were in use when this one was opened, judging by
    its number."""
    if sys.platform == "win32":
        return False
    limit = getrlimit(RLIMIT_NOFILE)[0]
    return limit != RLIM_INFINITY and descriptor >= limit // 4


def part_used() -> float:
    """Returns a lower bound, from 0 to 1, for the fraction of its descriptors that the process uses. It opens a file to
    find the lowest free number."""
    if sys.platform == "win32":
        return 0.0
    limit = getrlimit(RLIMIT_NOFILE)[0]
    try:
        with FileIO(os.devnull) as probe:
            return 0.0 if limit == RLIM_INFINITY else probe.fileno() / limit
    except OSError as e:
        return 1.0 if e.errno in (errno.EMFILE, errno.ENFILE) else 0.0


def open_socket(family: int, priority: Priority) -> socket.socket:
    """Opens a TCP socket. Raises NoDescriptor if no descriptor is left for this priority, and OSError for other
    failures."""
    # The spares come first, so that other connections can't take the descriptors that a holder may need.
    if priority is not Priority.HOLDER:
        refill_spares()
    while True:
        try:
            sock = socket.socket(family, socket.SOCK_STREAM)
            break
        except OSError as e:
            if e.errno not in (errno.EMFILE, errno.ENFILE):
                raise
            # No descriptor is left. A holder closes a spare one and tries again. Everyone else fails.
            if priority is not Priority.HOLDER or not _close_spare():
                raise NoDescriptor("too many open files in this process: raise its limit (ulimit -n)") from e
    if sock.fileno() >= ceiling(priority):
        sock.close()
        raise NoDescriptor("too many open files in this process for another waiter: raise its limit (ulimit -n)")
    return sock


def has_spares() -> bool:
    """Reports whether all spare descriptors are open."""
    return len(_spares) >= _SPARE_DESCRIPTORS


def refill_spares() -> None:
    """Opens the missing spare descriptors, as far as the system allows."""
    for _ in range(_SPARE_DESCRIPTORS - len(_spares)):
        try:
            _spares.append(open_descriptor(os.devnull, os.O_RDONLY))
        except OSError as e:
            if e.errno is None:  # not a system error: a signal handler has raised it
                raise
            return


def close_spares() -> None:
    while _close_spare():
        pass


def _close_spare() -> bool:
    """Closes one spare descriptor. Returns False if there is none."""
    try:
        spare = _spares.pop()
    except IndexError:
        return False
    with contextlib.suppress(OSError):
        close_descriptor(spare)
    return True
