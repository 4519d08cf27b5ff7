"""Opens a mirror's stream at some node. It retries through any outage, and skips the nodes that are too old.

Nodes is the client's view of the cluster, and a Call sends a Request to its nodes with all retries."""

from collections.abc import Callable

from .. import _limits as limits
from .._cluster.calls import Call, Request
from .._cluster.causes import Causes
from .._cluster.nodes import Nodes
from .._cluster.streams import Stream, is_final, pause_after
from .._errors import Refused, Unavailable
from .._http.endpoints import Address

INTERRUPTED = "a mirror is not current, and keeps trying"  # the beginning of the warning that names the cause


async def connect(nodes: Nodes, path: str, check_open: Callable[[], None], begun: bool, causes: Causes) -> Stream:
    """Returns a new stream, or raises a Refused that no retry can cure.

    check_open is called before each attempt, and raises to stop the retries. begun is true if the mirror has had a
    stream before. causes collects the failures of its attempts."""
    await nodes.await_lookups()
    while True:
        try:
            return await _connect_to_new_node(nodes, path, check_open, causes)
        except (Refused, Unavailable) as e:
            if isinstance(e, Refused) and not _is_curable(nodes, e, begun):
                raise
            await pause_after(nodes, INTERRUPTED, causes)


def _is_curable(nodes: Nodes, refused: Refused, begun: bool) -> bool:
    if refused.status == 401 and nodes.credentials.rotating(nodes.patience):
        return True  # the file may soon have a valid auth token (C17)
    # Before the first stream, a proxy's refusal probably means a wrong endpoint. Later, the proxy may just be in the
    # middle of a reconfiguration (C2).
    return refused.status == 429 or begun and not is_final(refused)


async def _connect_to_new_node(nodes: Nodes, path: str, check_open: Callable[[], None], causes: Causes) -> Stream:
    """Opens a stream at a node that is new enough. An older node doesn't know the path, and answers 404."""
    old: set[Address] = set()
    while True:
        request = Request(
            "GET",
            path,
            headers={"Accept": "text/event-stream"},
            stream=True,
            before=check_open,
            skip=old,
            # If the other nodes are down, give up after one round, because the old ones may be upgraded meanwhile.
            patience=0.0 if old else None,
            max_attempt_seconds=limits.MIRROR_SILENCE_SECONDS / limits.MAX_STRETCH,  # keeps the longest attempt within that silence
        )
        call = Call(nodes, request, causes)
        try:
            answer = await call.run()
        except Refused as e:
            if e.code != "not_found" or call.address is None:
                raise
            old.add(call.address)
            if old.issuperset(nodes.all()) and not nodes.unresolved():
                detail = f"no node serves mirrors: upgrade the nodes to 0.14.0 or newer ({call.address} says: {e.problem.get('detail')})"
                raise Refused(e.status, {**e.problem, "detail": detail}) from None
        else:
            return Stream(nodes, answer.connection, limits.MIRROR_SILENCE_SECONDS, causes)
