"""One attempt to renew a batch of leases at one node. The Keeper (keeper.py) schedules the attempts.

- An attempt is "overdue" once its timeout has passed. The Keeper then starts the next attempt, and this one stays open,
  because a late answer can still extend a lease (C18).
- An attempt is "overtaken" once each of its leases has ended, or has been renewed by an attempt that was sent later.

The calls of nodes.answered, nodes.refused and nodes.broke report the result to Nodes, which chooses the next node.

A Grant is the client's record of a held lease. grant.renewed is when its newest successful renewal was sent, and
grant.renewed_before is the same for the one before. grant.failure is the error of its last attempt, or None."""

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
from .._http.endpoints import Address
from .._runtime import clock
from .._runtime.descriptors import Priority
from .grant import Grant

# The header Fencepost-Can-Wait lets the leader delay a renewal briefly, to commit it together with others. It is sent
# only with a first attempt whose timeout is at least this long.
_MIN_SECONDS_TO_WAIT = 0.25


def attempt_seconds(grants: Sequence[Grant]) -> float:
    """Returns the timeout of one attempt.

    Renewals begin after a third of the TTL. With at most a sixth for each attempt, the lease survives two nodes that
    hang."""
    return min(limits.ATTEMPT_SECONDS, min(grant.ttl for grant in grants) / 6)


class Renewal:
    """One attempt to renew some grants.

    Abandoning an attempt closes its connection, and a new connection is expensive. So an overtaken attempt is not
    abandoned immediately. It keeps waiting for its answer until its leases have been renewed a second time."""

    def __init__(self, nodes: Nodes, grants: Sequence[Grant], alone: bool) -> None:
        """alone is true if no other renewal is queued behind this one. Only then may the leader delay it
        (Fencepost-Can-Wait, C19)."""
        self.grants = grants
        self._seconds = attempt_seconds(grants)
        self._can_wait = alone and self._seconds >= _MIN_SECONDS_TO_WAIT and not any(grant.failure for grant in grants)
        self._nodes = nodes
        self._began = clock.monotonic()
        if len(grants) == 1:
            body: Mapping[str, Any] = {"token": grants[0].token}
            path = path_of("leases", grants[0].name, "renew")
        else:
            body = {"leases": [{"name": grant.name, "token": grant.token} for grant in grants]}
            path = "/v1/renew"
        self._request = Request("POST", path, lambda: json.dumps(body, ensure_ascii=False, separators=(",", ":")).encode())

    async def run(self, overdue: Callable[[Error], None] | None) -> None:
        """Sends the renewal, and extends or ends each grant as the answer says. Raises Error if it gets no usable
        answer.

        At the timeout, it calls overdue and keeps waiting. If overdue is None, it fails at the timeout instead."""
        nodes = self._nodes
        address = nodes.pick()
        if address is None:
            raise self._unanswered("; ".join(nodes.unresolved()))
        await nodes.credentials.refresh()  # rereads the auth token and TLS files if that is due
        token = nodes.credentials.token
        headers = {"Idempotency-Key": self._request.key, **authorization(token)}
        if self._can_wait:
            headers["Fencepost-Can-Wait"] = "true"
        try:
            # Priority.HOLDER gets a connection even when file descriptors are scarce.
            with contextlib.closing(nodes.connection(address, self._seconds, Priority.HOLDER)) as connection:
                await connection.open()
                sent = clock.clocks()
                await connection.send("POST", self._request.path, headers, self._request.body())
                if not await self._receive(connection, sent, overdue):
                    return
        except NetworkError as e:
            self._broke(address, e)
            # A TLS handshake may have failed because the TLS files have changed. So reread them sooner than usual.
            await nodes.credentials.refresh(limits.REREAD_SECONDS / 10)
            raise self._unanswered(f"{address}: {e}") from e
        response = connection.response
        await nodes.credentials.note(token, response.status)  # records whether the auth token was accepted
        if response.status == 200 and self._settle(response.document, sent, response.headers.get("fencepost-cluster", "")):
            # The header is a hash of the member list. While it is unchanged, the client need not ask for that list.
            nodes.pacing.get().note_members(response.headers.get("fencepost-members", ""))
            nodes.answered(address, response, background=True)  # background: make no TLS handshake just to reach the leader
            self._moved_on(address)
            return
        refused, of_proxy = refusal(address, response, token)  # of_proxy: the answer is not from a fencepost node
        if refused.code == "lease_lost" and len(self.grants) == 1 and not of_proxy:
            nodes.answered(address, response)
            self._moved_on(address)
            self.grants[0].end(str(refused))
            return
        for grant in self.grants:
            grant.causes.note(address, refused, of_node=not of_proxy)
        nodes.refused(address)
        raise refused

    async def _receive(self, connection: Connection, sent: clock.Instant, overdue: Callable[[Error], None] | None) -> bool:
        """Reads the answer into connection.response. Returns False if the attempt is abandoned instead.

        That happens if the attempt has been overtaken, or has been overdue for too long."""
        timeout = connection.timeout(self._seconds)
        late = False  # True once the attempt is overdue
        while not connection.response.complete:
            # Stop waiting once every lease has ended, or has been renewed twice by later attempts.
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
                # Keep waiting, but only so long that at most MAX_OPEN_RENEWALS attempts of a lease are open at once.
                timeout.left = (limits.MAX_OPEN_RENEWALS - 1) * self._seconds
                self._broke(connection.address, e)
                overdue(self._unanswered(f"{connection.address}: {e}"))
            try:
                connection.read_now()
            except NetworkError:
                if self._is_overtaken(sent):
                    return False
                raise
        return not self._is_overtaken(sent)

    def _broke(self, address: Address, error: NetworkError) -> None:
        """Reports a network error to Nodes and to the grants. They also keep the time of a timeout, for the attempt that
        follows."""
        self._nodes.broke(address, error)
        for grant in self.grants:
            grant.causes.note(address, error)
            if isinstance(error, TimedOut):
                grant.unanswered = {**grant.unanswered, address: self._began}

    def _moved_on(self, address: Address) -> None:
        """Tells Nodes which addresses have left earlier attempts unanswered, now that this address has answered."""
        unanswered: dict[Address, float] = {}
        for grant in self.grants:
            unanswered.update(grant.unanswered)
            grant.unanswered = {}
        self._nodes.moved_on(unanswered, address, self._began)

    def _is_overtaken(self, sent: clock.Instant) -> bool:
        """Reports whether this attempt, sent at `sent`, is overtaken. Its result then says nothing current about the
        leases or the node."""
        return all(grant.ended or grant.renewed > sent for grant in self.grants)

    def _settle(self, answer: Mapping[str, Any], sent: clock.Instant, cluster: str) -> bool:
        """Extends or ends each grant according to the body of a 200 answer. cluster is the cluster id in the answer's
        headers.

        Returns False if the body doesn't look like a node's answer to this request."""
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
                grant.check_cluster(cluster)  # ends the grant if another cluster than the granting one has answered
                grant.extend(sent, result["expires_in_ms"] / 1000)
            else:
                understood = False
        return understood

    def _unanswered(self, cause: str) -> Unavailable:
        return Unavailable(f"POST {self._request.path}: unavailable: {cause}")
