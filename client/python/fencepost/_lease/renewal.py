"""One attempt to renew some leases at one node."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from .. import _limits as limits
from .._arguments import path_of
from .._cluster.calls import Request, refusal
from .._cluster.nodes import Nodes
from .._credentials.credentials import authorization
from .._errors import Error, NetworkError, TimedOut, Unavailable
from .._http.connection import Connection
from .._runtime import clock
from .._runtime.descriptors import Priority
from .grant import Grant

_MIN_SECONDS_TO_WAIT = 0.25  # the least timeout with which a first attempt lets the leader wait for other renewals


def attempt_seconds(grants: Sequence[Grant]) -> float:
    """Renewals begin after a third of the TTL, so with a sixth for each attempt, two nodes can hang."""
    return min(limits.ATTEMPT_SECONDS, min(grant.ttl for grant in grants) / 6)


class Renewal:
    """When it is overdue, the next attempt starts beside it. It stays open while its answer could extend a lease.
    Ending it would close its connection, so once it is overtaken, it still stays open until the next renewal is answered."""

    def __init__(self, nodes: Nodes, grants: Sequence[Grant], alone: bool) -> None:
        """alone says that no other renewal waits for this one to end."""
        self.grants = grants
        self._seconds = attempt_seconds(grants)
        self._can_wait = alone and self._seconds >= _MIN_SECONDS_TO_WAIT and not any(grant.failure for grant in grants)
        self._nodes = nodes
        if len(grants) == 1:
            body: Mapping[str, Any] = {"token": grants[0].token}
            path = path_of("leases", grants[0].name, "renew")
        else:
            body = {"leases": [{"name": grant.name, "token": grant.token} for grant in grants]}
            path = "/v1/renew"
        self._request = Request("POST", path, lambda: json.dumps(body, ensure_ascii=False, separators=(",", ":")).encode())

    async def run(self, overdue: Callable[[Error], None] | None) -> None:
        """Extends or ends each grant that the answer mentions. Raises Error if there is no such answer.

        At its first timeout, it calls overdue and keeps waiting. Without that function, it fails then."""
        nodes = self._nodes
        address = nodes.pick()
        if address is None:
            raise self._unanswered("; ".join(nodes.unresolved()))
        await nodes.credentials.refresh()
        token = nodes.credentials.token
        headers = {"Idempotency-Key": self._request.key, **authorization(token)}
        if self._can_wait:
            headers["Fencepost-Can-Wait"] = "true"
        try:
            with contextlib.closing(nodes.connection(address, self._seconds, Priority.HOLDER)) as connection:
                await connection.open()
                sent = clock.clocks()
                await connection.send("POST", self._request.path, headers, self._request.body())
                if not await self._receive(connection, sent, overdue):
                    return
        except NetworkError as e:
            nodes.broke(address, e)
            await nodes.credentials.refresh(limits.REREAD_SECONDS / 10)  # perhaps the handshake has failed
            raise self._unanswered(f"{address}: {e}") from e
        response = connection.response
        await nodes.credentials.note(token, response.status)
        if response.status == 200 and self._settle(response.document, sent, response.headers.get("fencepost-cluster", "")):
            nodes.pacing.get().note_members(response.headers.get("fencepost-members", ""))
            nodes.answered(address, response, background=True)
            return
        refused, of_proxy = refusal(address, response, token)
        if refused.code == "lease_lost" and len(self.grants) == 1 and not of_proxy:
            nodes.answered(address, response)
            self.grants[0].end(str(refused))
            return
        nodes.refused(address)
        raise refused

    async def _receive(self, connection: Connection, sent: clock.Instant, overdue: Callable[[Error], None] | None) -> bool:
        """False: it is given up, because no lease needs it any more, or it has been overdue for long."""
        timeout = connection.timeout(self._seconds)
        late = False
        while not connection.response.complete:
            if all(grant.ended or grant.renewed_before > sent for grant in self.grants):
                return False
            try:
                await timeout.wait([connection.socket])
            except TimedOut as e:
                if overdue is None:
                    raise
                if late:
                    return False
                late = True
                timeout.left = (limits.MAX_OPEN_RENEWALS - 1) * self._seconds
                self._nodes.broke(connection.address, e)
                overdue(self._unanswered(f"{connection.address}: {e}"))
            try:
                connection.read_now()
            except NetworkError:
                if self._is_overtaken(sent):
                    return False
                raise
        return not self._is_overtaken(sent)

    def _is_overtaken(self, sent: clock.Instant) -> bool:
        """If so, its result is too old to say anything about the leases or the node."""
        return all(grant.ended or grant.renewed > sent for grant in self.grants)

    def _settle(self, answer: Mapping[str, Any], sent: clock.Instant, cluster: str) -> bool:
        """False: the answer is not a node's."""
        results = [answer] if len(self.grants) == 1 else answer.get("results")
        if not isinstance(results, list) or len(results) != len(self.grants) or not all(isinstance(result, dict) for result in results):
            return False
        understood = True
        for grant, result in zip(self.grants, results):
            if result.get("token", grant.token) != grant.token:
                understood = False
            elif result.get("code") == "lease_lost":
                grant.end(f"lease_lost: the cluster has ended it: {result.get('reason')}")
            elif isinstance(result.get("expires_in_ms"), int):
                grant.check_cluster(cluster)
                grant.extend(sent, result["expires_in_ms"] / 1000)
            else:
                understood = False
        return understood

    def _unanswered(self, cause: str) -> Unavailable:
        return Unavailable(f"POST {self._request.path}: no node has answered: {cause}")
