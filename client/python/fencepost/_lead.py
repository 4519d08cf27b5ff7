"""What Client.lead and AsyncClient.lead do at the end of a term."""

from __future__ import annotations

import random

from ._client.lease import BaseLease
from ._errors import Error, LeaseLost, OutcomeUnknown, Refused, Unavailable, log
from ._lease.interrupter import _chain

_MAX_PAUSE_SECONDS = 1.0  # the next term may fail at once, too


def end_if_replaced(lease: BaseLease) -> None:
    """Ends the lease if a new cluster has answered. Its token may be another holder's there, so it must not be released."""
    if grant := lease._grant:
        grant.check_cluster(grant.nodes.answered_by or "")


def may_pass(lease: BaseLease, error: Error) -> bool:
    """Whether another term should follow the one that has ended with this error."""
    if any(isinstance(earlier, (KeyboardInterrupt, SystemExit)) for earlier in _chain(error)):
        return False  # the job was stopped, and then its cleanup failed
    if not isinstance(error, Refused):
        return isinstance(error, (LeaseLost, OutcomeUnknown, Unavailable))
    if error.status == 404 and not error.code:
        return lease._client._nodes.answered_by is not None
    replaced = lease._grant is not None and lease._grant.cluster_replaced
    return replaced or error.code in ("token_not_issued", "too_many_requests")


def announce_retry(lease: BaseLease, error: Error) -> float:
    """Logs the next try, and returns the seconds to pause before it."""
    log.warning("the candidate for %s tries again: %s", lease.name, error, extra={"lease": lease.name})
    return random.uniform(_MAX_PAUSE_SECONDS / 2, _MAX_PAUSE_SECONDS)
