"""What Client.lead and AsyncClient.lead do at the end of a term.

A "term" is one round of lead(): it waits for the lease, and runs the job under it. If a term ends with an error that
may be temporary, such as a lost lease or an outage, lead() pauses and starts another term.

lease._grant is the client's record of the lease's latest acquisition, or None. nodes.answered_by is the id of the
cluster that last answered a call, or None if none has. The cluster was "replaced" if that id has changed."""

import random

from ._client.lease import BaseLease
from ._errors import LeaseLost, OutcomeUnknown, Refused, Unavailable, log
from ._lease.interrupter import _chain

_MAX_PAUSE_SECONDS = 1.0  # the longest pause between terms, since the next one may fail immediately too


def end_if_replaced(lease: BaseLease) -> None:
    """Marks the lease as lost if the client's latest answer came from another cluster than the one that granted the
    lease.

    In that new cluster, the token may belong to another holder, so the lease must not be released."""
    if grant := lease._grant:
        grant.check_cluster(grant.nodes.answered_by or "")


def should_retry(lease: BaseLease, error: BaseException) -> bool:
    """Reports whether another term should follow the one that has ended with this error."""
    # _chain yields the error, and the exceptions that were being handled when it was raised.
    if any(isinstance(earlier, (KeyboardInterrupt, SystemExit)) for earlier in _chain(error)):
        return False  # the job was told to stop, and this error comes from its clean-up
    if isinstance(error, BaseExceptionGroup):
        return all(should_retry(lease, member) for member in error.exceptions)
    if not isinstance(error, Refused):
        return isinstance(error, (LeaseLost, OutcomeUnknown, Unavailable))
    # A 404 without an error code comes from a proxy. It is temporary if the client has reached the cluster before.
    # Otherwise the endpoint is probably wrong.
    if error.status == 404 and not error.code:
        return lease._client._nodes.answered_by is not None
    # Retry any refusal if the cluster was replaced. Also retry token_not_issued, which is a sign of a new cluster, and
    # a rate limit.
    replaced = lease._grant is not None and lease._grant.cluster_replaced
    return replaced or error.code in ("token_not_issued", "too_many_requests")


def announce_retry(lease: BaseLease, error: BaseException) -> float:
    """Logs that another term follows, and returns the seconds to pause before it."""
    while isinstance(error, BaseExceptionGroup):  # a group's own message doesn't name the cause
        error = error.exceptions[0]
    log.warning("the candidate for %s tries again: %s", lease.name, error, extra={"lease": lease.name})
    return random.uniform(_MAX_PAUSE_SECONDS / 2, _MAX_PAUSE_SECONDS)
