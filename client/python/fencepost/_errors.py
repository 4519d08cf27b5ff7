"""The package's exceptions, and its logger for failures that raise no exception."""

import logging
from collections.abc import Mapping
from typing import Any

log = logging.getLogger("fencepost")


class Error(Exception):
    """The base class of this package's public exception classes."""

    def __init_subclass__(cls) -> None:
        if cls.__module__ == __name__ and not cls.__name__.startswith("_"):
            cls.__module__ = __name__.rpartition(".")[0]  # so that tracebacks show the public name, fencepost.X


class Refused(Error):
    """The cluster has refused the request, and nothing was changed. `code` says why, such as "wrong_lease"."""

    def __init__(self, status: int, problem: Mapping[str, Any]) -> None:
        self.status = status  # the HTTP status
        self.problem = problem  # the whole JSON body of the error, which the HTTP API calls a Problem
        self.code = str(problem.get("code", ""))
        self.reason = str(problem.get("reason", ""))  # refines the code; "" if the answer has no reason
        super().__init__(f"{self.code or status}: {problem.get('detail') or problem.get('title') or 'no details'}")

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.status, self.problem)  # lets pickle and copy call the constructor


class Held(Refused):
    """Somebody else holds the lease."""


class Compacted(Refused):
    """No node still has the next events of a watch. problem["oldest"] is the oldest index that is still available."""


class LeaseLost(Error):
    """The lease has ended. Stop the work, because another holder may be doing it now."""


class StaleToken(LeaseLost):
    """The SQL guard has refused the token, because a newer holder has guarded the resource."""

    sqlstate = "LF001"  # the SQLSTATE with which the SQL guard refuses a stale token


class GuardSetupError(Error):
    """The SQL guard is missing, or its setup doesn't fit the job. The lease is still held, and a retry won't help.

    sqlstate is "LF002" if the resource belongs to another lease, "LF003" if a protected table was written without
    calling the guard, and empty if the guard can't be called."""

    def __init__(self, message: str, sqlstate: str = "") -> None:
        super().__init__(message)
        self.sqlstate = sqlstate


class Unavailable(Error):
    """No node could serve the request, and nothing was changed."""


class OutcomeUnknown(Error):
    """No node has confirmed or refused the change, so it may or may not have been made."""


class _LostWhileWriting(LeaseLost, OutcomeUnknown):
    """The lease was lost during a write. The write was cancelled, but may have been applied."""


class NotRecorded(Error):
    """The job of Client.once has succeeded, but the write of that success to the job's record may have failed. So the
    job may run again."""


class NetworkError(OSError):
    """One attempt has failed on the network. The client handles this error and its subclasses itself, by retrying.

    It catches this class and not every OSError, because a signal handler may raise an OSError too."""

    connecting = False  # True if the attempt did not even get a TCP connection


class TimedOut(NetworkError, TimeoutError):
    """The peer has not responded in time."""


class KeptConnectionClosed(NetworkError):
    """A reused connection from the pool was closed without an answer. The request may have arrived, and the node may be
    healthy."""


class NoDescriptor(NetworkError):
    """This process has no file descriptor for another connection. Nothing was sent, and no node is at fault."""
