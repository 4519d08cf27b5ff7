"""Which node to ask next."""

from __future__ import annotations

import contextlib
import functools
import math
import urllib.parse
import weakref
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from .. import _limits as limits
from .._credentials.credentials import Credentials, authorization
from .._errors import KeptConnectionClosed, NetworkError, NoDescriptor, TimedOut
from .._http.connection import Connection
from .._http.endpoints import Address, Endpoint
from .._http.messages import Response
from .._http.pool import Pool
from .._http.pooled import Chore, PooledConnection
from .._runtime.clock import monotonic
from .._runtime.descriptors import Priority, part_used
from .._runtime.driver import Background, Driver
from .._runtime.process import PerProcess
from .members import Failure, Roster
from .pacing import Pacing
from .waiters import Waiters

_RETURN_SECONDS = 10.0  # after each failure in a row, before the client goes back to a leader that has failed it
_RECONNECT_SECONDS = 1.0  # at least, between new connections for error answers: without a majority, all clients get those
_POLL_DELAY_SECONDS = 0.1  # a client that is gone by then needs no members
_MAX_POLL_DELAYS = 50  # while the node's connection is busy, so that a slow node gets no handshake for a poll
# Parts of the process's descriptors. The gap keeps a spare from being opened and closed in turn.
_WARM_BELOW = 0.5
_CLOSE_SPARES_FROM = 0.75


class _Listing(NamedTuple):
    """The answer to a poll."""

    cluster: Mapping[str, Any]
    digest: str | None  # an older node sends none


class Nodes:
    """Chooses the leader if it is a configured address, else the one that last answered, else the one that
    failed longest ago. Discovered members are asked once all configured addresses have failed.

    Threads share it without a lock. A race costs at most an attempt at a bad address."""

    def __init__(self, driver: Driver, endpoints: Sequence[Endpoint], credentials: Credentials, patience: float) -> None:
        self.driver, self.endpoints, self.credentials, self.patience = driver, endpoints, credentials, patience
        self.members: tuple[Address, ...] = ()
        self.answered_by: str | None = None  # the id of the cluster that last decided a call; empty: it was not told; None: none has
        self._at: Address | None = None
        self._failures: dict[Address, Failure] = {}  # since each last answered
        self._reconnect_from = -math.inf
        self._leader: str | None = None  # as the last answer named it; None: no cluster has answered
        self._discovery, self._discovery_pause = Background(driver), 0.0
        self._roster = Roster(driver, credentials)
        self._listing: _Listing | None = None
        self._pool = PerProcess(Pool)
        self.waiters = PerProcess(Waiters)
        self.pacing = PerProcess(Pacing)

    def connection(self, address: Address, seconds: float, priority: Priority = Priority.NORMAL) -> Connection:
        return PooledConnection(self.driver, address, self.credentials.tls, seconds, self._pool.get(), priority, self.all)

    def close_idle(self) -> None:
        self._pool.get().close()

    def configured(self) -> list[Address]:
        return [address for endpoint in self.endpoints for address in endpoint.addresses]

    def unresolved(self) -> list[str]:
        """Says of each endpoint without an address why it has none."""
        return [f"{endpoint.url}: {endpoint.problem}" for endpoint in self.endpoints if not endpoint.addresses]

    def all(self) -> list[Address]:
        configured = self.configured()
        targets = {address.target for address in configured}
        return configured + [member for member in self.members if member.target not in targets]

    def pick(self) -> Address | None:
        """None: no name has an address yet."""
        at, among, failures = self._at, self.all(), self._failures
        if at and at in among:
            return self._replace_if_restarted(at)
        if any(not address.cluster and address not in failures for address in among):
            among = [address for address in among if not address.cluster]
        return min(among, key=lambda address: failures.get(address, Failure()).until) if among else None

    def _replace_if_restarted(self, at: Address) -> Address:
        """A node closes all its connections when it restarts, and then rarely leads. So a spare that is connected takes over."""
        pool = self._pool.get()
        idle = pool.addresses()
        if at not in idle or len(idle) == 1 or pool.is_connected(at):
            return at
        for spare in self._spares(at):
            if monotonic() >= self._failures.get(spare, Failure()).until and pool.is_connected(spare):
                self._at = spare
                return spare
        return at

    def _spares(self, at: Address) -> list[Address]:
        """The other addresses with TLS, in the order of a failover. A client that was given a proxy stays away from the members."""
        candidates = self.configured()
        given_one_member = len(candidates) == 1 and any(member.target == at.target for member in self.members)
        if given_one_member or at.cluster:
            candidates = self.all()
        spares = [other for other in candidates if other != at and other.endpoint.scheme == "https" and other.target not in self._roster.former]
        return sorted(spares, key=lambda spare: self._failures.get(spare, Failure()).until)

    def answered(self, address: Address, response: Response, *, background: bool = False) -> None:
        """Keeps using an address, or goes on to the leader that it names, which saves a hop.

        After a renewal or a poll, that is not worth a handshake, which all holders would make at once."""
        self._failures.pop(address, None)
        self._pool.get().forget_check()
        best = self._leader_instead(address, response.headers.get("fencepost-leader", ""))
        if background and best != address and best.endpoint.scheme == "https" and not self._pool.get().is_connected(best):
            best = address
        if self._at != best:
            self._at, self._discovery_pause = best, limits.MEMBERS_SECONDS / 5
        self.heard(response)

    def _leader_instead(self, address: Address, url: str) -> Address:
        """Only a configured address counts: whoever gave the address of a proxy wants it to be used."""
        leader = _host_and_port(url)
        if not leader or address.is_at(*leader):
            return address
        for candidate in self.configured():
            failure = self._failures.get(candidate, Failure())
            if candidate.is_at(*leader) and monotonic() >= failure.until + _RETURN_SECONDS * min(failure.times, 6):
                return candidate
        return address

    def heard(self, response: Response) -> None:
        """Notes who leads: a new leader may mean new members."""
        leader = response.headers.get("fencepost-leader", "")
        if "fencepost-cluster" in response.headers and leader != self._leader:
            self._leader, self._discovery_pause = leader, limits.MEMBERS_SECONDS / 5
        self.refresh()

    def lost_route(self, response: Response) -> bool:
        """Whether this is a proxy's 404, although the client has reached the cluster before. An ingress answers so while it is being reconfigured."""
        return response.status == 404 and "fencepost-node" not in response.headers and self._leader is not None

    def failed(self, address: Address, silence: float = 0.0) -> None:
        """Leaves an address. One that has cost so many seconds of silence is passed over for a while."""
        known = self.all()
        failures = {a: failure for a, failure in self._failures.copy().items() if a in known}
        failures[address] = failures.get(address, Failure()).again(min(silence, limits.CONNECT_SECONDS), limits.AVOID_SECONDS)
        self._failures = failures
        if self._at == address:
            self._at = None
        address.endpoint.refresh(soon=True)

    def refused(self, address: Address) -> None:
        """Leaves an address after an error answer. If no other is usable, it also closes the connections now and then:
        the address may be a load balancer's, where only a new connection reaches another node."""
        self.failed(address)
        pool = self._pool.get()
        usable = pool.addresses().intersection(self.all())
        usable.update(other for other in self.configured() if other not in self._failures)
        if not usable - {address} and monotonic() >= self._reconnect_from:
            self._reconnect_from = monotonic() + _RECONNECT_SECONDS
            pool.close(address)

    def broke(self, address: Address, error: NetworkError) -> None:
        """Leaves an address after a network error, unless the error says nothing about the node."""
        if isinstance(error, KeptConnectionClosed):
            self._pool.get().close(address)  # a NAT may reset each in turn, so the next attempt gets a new one
        elif not isinstance(error, NoDescriptor):
            self.failed(address, math.inf if isinstance(error, TimedOut) else 0.0)

    async def await_lookups(self) -> None:
        """Waits a moment for current addresses. Not for renewals."""
        for endpoint in self.endpoints:
            endpoint.refresh()
        for endpoint in self.endpoints:
            await endpoint.await_lookup()

    def refresh(self) -> float:
        """Starts the DNS lookups and the discovery that are due, and says how soon to call it again."""
        for endpoint in self.endpoints:
            endpoint.refresh()
        if self._leader is None:
            return limits.LOOKUP_SECONDS
        alive, driver = weakref.ref(self), self.driver

        async def discover() -> None:
            await driver.sleep(_POLL_DELAY_SECONDS)
            if nodes := alive():
                await nodes._discover()

        self._discovery.start(discover, max(self._discovery_pause, self.pacing.get().min_poll_pause()))
        return limits.MEMBERS_SECONDS / 5

    async def _pick_for_poll(self) -> Address | None:
        pool = self._pool.get()
        for _ in range(_MAX_POLL_DELAYS):
            address = self.pick()
            if address not in pool.busy or address in pool.addresses():
                return address
            await self.driver.sleep(_POLL_DELAY_SECONDS)
        return self.pick()

    async def _discover(self) -> None:
        listing = self._listing
        address = self.pick()
        if not (listing and address and self.pacing.get().confirms(listing.digest)):
            await self._poll()
            return
        pool = self._pool.get()
        if address in pool.busy or address in pool.addresses():  # else connections are not kept
            self._warm(address, None)
        self._discovery_pause = min(2 * self._discovery_pause, limits.MEMBERS_SECONDS)
        await self._learn(address.endpoint.scheme, listing.cluster)  # a member may be due for another check or lookup

    async def _poll(self) -> None:
        for _ in self.all():
            address = await self._pick_for_poll()
            if address is None:
                return
            await self.credentials.refresh()
            token = self.credentials.token
            try:
                with contextlib.closing(self.connection(address, limits.MAX_STRETCH * limits.ATTEMPT_SECONDS)) as connection:
                    await connection.open()
                    began = monotonic()
                    response = await connection.get("/v1/cluster?consistency=stale", {"Prefer": "return=minimal", **authorization(token)})
            except NetworkError as e:
                self.broke(address, e)
                continue
            if connection.kept and response.status < 500:  # a spare is of no use where connections are not kept
                self._warm(address, monotonic() - began)
            await self.credentials.note(token, response.status)
            self._discovery_pause = min(2 * self._discovery_pause, limits.MEMBERS_SECONDS)
            cluster = response.document
            if response.status == 200 and cluster.get("cluster_id") and cluster.get("leader") and not cluster.get("removed"):
                self.answered(address, response, background=True)
                self._listing = _Listing(cluster, response.headers.get("fencepost-members"))
                await self._learn(address.endpoint.scheme, cluster)
                return
            if 200 < response.status < 500:
                return  # we may not ask
            self.refused(address)  # its list may be outdated

    def _warm(self, polled: Address, took: float | None) -> None:
        pool, pacing = self._pool.get(), self.pacing.get()

        def connected(address: Address) -> bool:
            return address in pool.busy or pool.is_connected(address)

        spares = self._spares(polled)
        used = part_used()
        if used >= _CLOSE_SPARES_FROM:
            for address in spares:
                pool.close(address)
        elif used < _WARM_BELOW and (spare := pacing.next_to_warm(polled, took, spares, connected)):
            Chore(self.driver, spare, self.credentials.tls, pool).warm(pacing.ping_answered)

    async def _learn(self, scheme: str, cluster: Mapping[str, Any]) -> None:
        configured = self.configured()
        members = await self._roster.update(scheme, cluster, configured)
        if set(members) != set(self.members):
            self._discovery_pause = limits.MEMBERS_SECONDS / 5
        self.members = members
        for address in configured:
            if address.target in self._roster.former and address != self._at:
                self.failed(address, limits.CONNECT_SECONDS)  # without spending a renewal's time on finding that out


@functools.lru_cache(maxsize=64)
def _host_and_port(url: str) -> tuple[str, int] | None:
    try:
        parts = urllib.parse.urlsplit(url)
        return (parts.hostname, parts.port) if parts.hostname and parts.port else None
    except ValueError:
        return None
