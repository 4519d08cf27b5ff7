"""What Client.lead and AsyncClient.lead do at the end of a term."""

from __future__ import annotations

import builtins
import random
import sys

from ._client.lease import BaseLease
from ._errors import LeaseLost, OutcomeUnknown, Refused, Unavailable, log
from ._lease.interrupter import _chain

_MAX_PAUSE_SECONDS = 1.0  # the next term may fail at once, too


def end_if_replaced(lease: BaseLease) -> None:
    """Ends the lease if a new cluster has answered. Its token may be another holder's there, so it must not be released."""
    if grant := lease._grant:
        grant.check_cluster(grant.nodes.answered_by or "")


def should_retry(lease: BaseLease, error: BaseException) -> bool:
    """Whether another term should follow the one that has ended with this error."""
    if any(isinstance(earlier, (KeyboardInterrupt, SystemExit)) for earlier in _chain(error)):
        return False  # the job was stopped, and then its cleanup failed
    if members := _members(error):
        return all(should_retry(lease, member) for member in members)
    if not isinstance(error, Refused):
        return isinstance(error, (LeaseLost, OutcomeUnknown, Unavailable))
    if error.status == 404 and not error.code:
        return lease._client._nodes.answered_by is not None
    replaced = lease._grant is not None and lease._grant.cluster_replaced
    return replaced or error.code in ("token_not_issued", "too_many_requests")


def _members(error: BaseException) -> tuple[BaseException, ...]:
    """The members of an exception group; none for another error. Before Python 3.11, anyio and others raise the groups of a backport."""
    module = builtins if sys.version_info >= (3, 11) else sys.modules.get("exceptiongroup")
    is_group = isinstance(error, getattr(module, "BaseExceptionGroup", ()))
    return getattr(error, "exceptions", ()) if is_group else ()


def announce_retry(lease: BaseLease, error: BaseException) -> float:
    """Logs the next try, and returns the seconds to pause before it."""
    while members := _members(error):  # a group's own text names no cause
        error = members[0]
    log.warning("the candidate for %s tries again: %s", lease.name, error, extra={"lease": lease.name})
    return random.uniform(_MAX_PAUSE_SECONDS / 2, _MAX_PAUSE_SECONDS)
