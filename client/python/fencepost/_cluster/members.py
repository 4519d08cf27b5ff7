"""Turns the cluster's list of members into addresses that this client can use.

A "configured" address comes from the endpoints that the user gave. A "target" is an address's IP address and port,
which identifies it regardless of its URL."""

import contextlib
import math
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from .. import _limits as limits
from .._credentials.credentials import Credentials
from .._errors import NetworkError
from .._http.connection import Connection
from .._http.endpoints import Address, Endpoint
from .._runtime.clock import monotonic
from .._runtime.driver import Driver


class Failure(NamedTuple):
    """The recent failures of an address. The default value means none."""

    times: int = 0  # how many failures in a row
    until: float = -math.inf  # the monotonic time until which the address is avoided

    def again(self, seconds: float, longest: float) -> Failure:
        """Returns the state after one more failure. The address is avoided for `seconds` per failure, but for at most
        `longest`."""
        return Failure(self.times + 1, monotonic() + min(seconds * (self.times + 1), longest))


class Roster:
    """Keeps track of the members' addresses, and checks each new one before the client uses it.

    A member may advertise an address in a private network, which from here leads nowhere, or to a different server.

    It needs no lock, because only the background discovery of Nodes updates it, and only one discovery runs at a time."""

    def __init__(self, driver: Driver, credentials: Credentials) -> None:
        self.former: set[tuple[Any, ...]] = set()  # the configured targets that were members, and no longer are
        self._driver, self._credentials = driver, credentials  # the driver does the waiting, by blocking or with asyncio
        self._seen: set[tuple[Any, ...]] = set()  # the configured targets that have ever been members
        self._endpoints: dict[str, Endpoint] = {}  # the members' endpoints, by URL
        self._checked: dict[Address, Failure | None] = {}  # the result of each member's check; None means that it is usable

    async def update(self, scheme: str, cluster: Mapping[str, Any], configured: Sequence[Address]) -> tuple[Address, ...]:
        """Returns the usable addresses of the members in `cluster`, the body of an answer to GET /v1/cluster. It also
        updates `former`.

        scheme is "http" or "https". A member at a configured address is usable without a check."""
        endpoints = {}
        for node in (cluster.get("nodes") or [])[: limits.MAX_ADDRESSES]:
            url = f"{scheme}://{node.get('http_addr', '')}"
            with contextlib.suppress(ValueError):
                endpoints[url] = self._endpoints.get(url) or Endpoint(self._driver, url)
                endpoints[url].refresh()  # starts a DNS lookup if one is due
        for endpoint in endpoints.values():
            await endpoint.await_lookup()
        listed = [address for endpoint in endpoints.values() for address in endpoint.addresses][: limits.MAX_ADDRESSES]
        given = {address.target: address for address in configured}
        current = given.keys() & {address.target for address in listed}  # the configured targets that are members now
        # _seen drops the targets that are no longer configured, and gains the current members.
        self._endpoints, self._seen = endpoints, self._seen & given.keys() | current
        self.former = self._seen - current
        # Prefer the configured address for a member that has one. Setting an address's `cluster` field makes each new
        # connection to it verify that the server has this cluster id.
        members = [given.get(address.target, address)._replace(cluster=str(cluster["cluster_id"])) for address in listed]
        self._checked = {member: None if member.target in given else await self._check(member) for member in members}
        return tuple(member for member, failure in self._checked.items() if failure is None)

    async def _check(self, member: Address) -> Failure | None:
        """Returns None if the member has answered with our cluster's id, now or earlier, and otherwise its failures.

        After a failure, the check is repeated only when the backoff has passed."""
        failure = self._checked.get(member, Failure())
        if failure is None or monotonic() < failure.until:
            return failure
        try:
            with contextlib.closing(Connection(self._driver, member, self._credentials.tls, limits.ATTEMPT_SECONDS)) as connection:
                await connection.open()  # this verifies the cluster id
        except NetworkError:
            # Back off by one connect timeout (1 s) per failure, up to twelve intervals between polls (a minute).
            return failure.again(limits.CONNECT_SECONDS, 12 * limits.MEMBERS_SECONDS)
        return None
