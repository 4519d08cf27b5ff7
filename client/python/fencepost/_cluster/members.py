"""At which addresses the members of the cluster can be used."""

from __future__ import annotations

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
    times: int = 0  # in a row
    until: float = -math.inf  # when the address has its next turn

    def again(self, seconds: float, longest: float) -> Failure:
        return Failure(self.times + 1, monotonic() + min(seconds * (self.times + 1), longest))


class Roster:
    """An address that is right in a private network can be nobody's from here, or somebody else's.
    Only the discovery uses this, which runs once at a time."""

    def __init__(self, driver: Driver, credentials: Credentials) -> None:
        self.former: set[tuple[Any, ...]] = set()  # the configured addresses that were members, and are no more
        self._driver, self._credentials = driver, credentials
        self._seen: set[tuple[Any, ...]] = set()  # those that ever were
        self._endpoints: dict[str, Endpoint] = {}  # of the members, by URL
        self._checked: dict[Address, Failure | None] = {}  # None: it has named our cluster

    async def update(self, scheme: str, cluster: Mapping[str, Any], configured: Sequence[Address]) -> tuple[Address, ...]:
        """The usable addresses of the members in this document of GET /v1/cluster."""
        endpoints = {}
        for node in (cluster.get("nodes") or [])[: limits.MAX_ADDRESSES]:
            url = f"{scheme}://{node.get('http_addr', '')}"
            with contextlib.suppress(ValueError):
                endpoints[url] = self._endpoints.get(url) or Endpoint(self._driver, url)
                endpoints[url].refresh()
        for endpoint in endpoints.values():
            await endpoint.await_lookup()
        listed = [address for endpoint in endpoints.values() for address in endpoint.addresses][: limits.MAX_ADDRESSES]
        given = {address.target: address for address in configured}
        current = given.keys() & {address.target for address in listed}
        self._endpoints, self._seen = endpoints, self._seen & given.keys() | current
        self.former = self._seen - current
        members = [given.get(address.target, address)._replace(cluster=str(cluster["cluster_id"])) for address in listed]
        self._checked = {member: None if member.target in given else await self._check(member) for member in members}
        return tuple(member for member, failure in self._checked.items() if failure is None)

    async def _check(self, member: Address) -> Failure | None:
        failure = self._checked.get(member, Failure())
        if failure is None or monotonic() < failure.until:
            return failure
        try:
            with contextlib.closing(Connection(self._driver, member, self._credentials.tls, limits.ATTEMPT_SECONDS)) as connection:
                await connection.open()
        except NetworkError:
            return failure.again(limits.CONNECT_SECONDS, 12 * limits.MEMBERS_SECONDS)
        return None
